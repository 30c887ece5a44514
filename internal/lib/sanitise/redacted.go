package sanitise

// Redacted returns an error with the given text in place of that of cause, which can quote a
// payload. errors.Is and errors.As still find cause.
func Redacted(text string, cause error) error { return &redacted{text, cause} }

type redacted struct {
	text  string
	cause error
}

func (r *redacted) Error() string { return r.text }
func (r *redacted) Unwrap() error { return r.cause }
