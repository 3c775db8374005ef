package core

// RefusalError adds the cause to an error that has several, such as ErrNotRedrivable.
type RefusalError struct {
	Err   error
	Cause string // complete sentences for an operator, without personal data
}

func (e *RefusalError) Error() string { return e.Err.Error() + ". " + e.Cause }

func (e *RefusalError) Unwrap() error { return e.Err }
