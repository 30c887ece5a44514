package main

import (
	"strings"
	"testing"
)

// A dead letter stays with its subscriber, even if that was the only one.
func TestRetryAfterTheOnlySubscriberIsReplaced(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Paid,Odd", "")
	s.publish("Odd")
	s.do("events pass 1 --yes")
	s.deploy("other=Paid --sink-unrelated-subscriber=other=mail", "")
	s.do("dead retry 1 --yes", "retrying 1 event\n", "the subscriber of 1 event is missing")
	s.deploy("other=Paid", "")
	s.deploy("mail=Paid,Odd", "1")
}

func TestCommandsNameAMissingSubscriber(t *testing.T) {
	inStories(t, func(s operatorStory) {
		const version = "other=Paid mail=Paid"
		s.deploy(version, "")
		s.publish("Paid", "Paid")
		s.deploy(version, "1 2")
		s.deploy("other=Paid", "")

		note := s.group.subscriber("mail") + " is missing: its events wait for a version that has it\n"
		s.do("events resend 2 --yes --subscriber @mail", "sending 1 event again\n"+note)
		s.do("subscriber replay @mail --since 1d --dry-run", "would get 2 events of 1 aggregate again\n"+note)
		s.do("subscriber replay @mail --since 1d --yes", "gets 2 events of 1 aggregate again\n"+note)
		s.do("pause @mail")
		said := s.do("resume @mail")
		if said != note {
			s.t.Errorf("resume says %q, want %q", said, note)
		}
		s.deploy(version, "1 2")

		for _, command := range []string{"events resend 1 --yes --subscriber @mail", "subscriber replay @mail --since 1d --yes", "resume @mail"} {
			said := s.do(command)
			if strings.Contains(said, "missing") {
				s.t.Errorf("after the subscriber's return, %s says: %s", command, said)
			}
		}
	})
}
