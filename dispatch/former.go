package dispatch

import (
	"errors"
	"fmt"
	"slices"
)

// WithFormerName declares that the subscriber was called name in an earlier version of the service.
// It is enough to pass the option to one of the subscriber's subscriptions. Repeat it if there are
// several former names.
func WithFormerName(name string) SubscribeOption {
	return func(s *subscription) {
		s.formerNames = append(s.formerNames, name)
		if err := CheckName(name); err != nil {
			s.optionErr = errors.Join(s.optionErr, fmt.Errorf("former name: %w", err))
		}
	}
}

// Declaration says whether a subscription continues the progress of another subscriber.
type Declaration struct {
	Giver, Taker string // subscribers' names
	EventType    string // the type or pattern of the taker's subscription
	Unrelated    bool   // the type does not move
}

// WithFormerSubscriber declares that the subscription's type moves from the named subscriber.
func WithFormerSubscriber(name string) SubscribeOption { return declare(name, false) }

// WithUnrelatedSubscriber declares that the subscription's type does not move from the named
// subscriber.
func WithUnrelatedSubscriber(name string) SubscribeOption { return declare(name, true) }

func declare(giver string, unrelated bool) SubscribeOption {
	return func(s *subscription) {
		err := CheckName(giver)
		if slices.Contains(s.declarations, Declaration{giver, s.name, s.eventType, !unrelated}) {
			err = fmt.Errorf("%q cannot be both", giver)
		}
		if err != nil {
			s.optionErr = errors.Join(s.optionErr, fmt.Errorf("former or unrelated subscriber: %w", err))
		}
		s.declarations = append(s.declarations, Declaration{giver, s.name, s.eventType, unrelated})
	}
}

// Declarations returns the declarations of all subscriptions.
func (r *registry) Declarations() (list []Declaration) {
	r.freeze()
	for _, s := range r.subs {
		list = append(list, s.declarations...)
	}
	return list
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
