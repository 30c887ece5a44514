package dispatch

import (
	"errors"
	"fmt"
	"slices"
)

// WithFormerName declares that the subscriber was called name in an earlier release. One of the
// subscriber's subscriptions needs the option, which can be given several times.
func WithFormerName(name string) SubscribeOption {
	return func(s *subscription) {
		s.formerNames = append(s.formerNames, name)
		if err := CheckName(name); err != nil {
			s.optionErr = errors.Join(s.optionErr, fmt.Errorf("former name: %w", err))
		}
	}
}

// formerNameConflict returns an error if, with s, a name would stand for two subscribers.
func (r *registry) formerNameConflict(s *subscription) error {
	if slices.Contains(s.formerNames, s.name) {
		return errors.New("the former name is the subscriber's present name")
	}
	for _, o := range r.subs {
		if slices.Contains(s.formerNames, o.name) {
			return fmt.Errorf("the former name %q is still a subscriber", o.name)
		}
		for _, name := range o.formerNames {
			if o.name != s.name && (name == s.name || slices.Contains(s.formerNames, name)) {
				return fmt.Errorf("%q is already the former name of %q", name, o.name)
			}
		}
	}
	return nil
}

// FormerNames returns the former names of each subscriber that has any. See [WithFormerName].
func (r *registry) FormerNames() map[string][]string {
	r.freeze()
	names := make(map[string][]string)
	for _, s := range r.subs {
		if len(s.formerNames) > 0 {
			names[s.name] = append(names[s.name], s.formerNames...)
		}
	}
	return names
}
