// Package notifyqtype declares the records, parameters, codes and errors of package notifyq.
//
// Package notifyq has an alias for each type and error, so notifyq.Job and notifyqtype.Job are the same type. Import this package
// to compare a [CauseCode] or a [ProblemCode] with its constant.
package notifyqtype
