package core

// TypeError marks an InvalidError about the type of a suppression. In Go, both that type and the audit log's text are fields
// named Reason, but HTTP must tell them apart.
type TypeError struct {
	Err  error
	Rule string
}

func (e *TypeError) Error() string { return e.Err.Error() }

func (e *TypeError) Unwrap() error { return e.Err }
