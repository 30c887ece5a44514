package main

func init() {
	// Both steps follow the pause of schema15.go, which keeps the events from mail.
	steps = append(steps, withdrawFromEveryone, resend)
}

// withdrawFromEveryone leaves a stop of a whole event. It adds to the table of schema28.go.
func withdrawFromEveryone() {
	publish("recalled", "Greeted", `{}`)
	command("events", "pass", "--state", "unpublished", "--aggregate", "recalled", "--yes")
	sql("INSERT INTO public.withdrawn SELECT id FROM events.outbox WHERE aggregate_type = 'recalled'")
}

// resend leaves owed rows with a request, for published events.
func resend() {
	command("events", "resend", "--aggregate", "ok", "--subscriber", "mail", "--yes")
	// The resend repeats these calls.
	sql("DELETE FROM public.calls WHERE event_id IN (SELECT id FROM events.outbox WHERE aggregate_type = 'ok')")
}
