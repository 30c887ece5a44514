package main

func init() {
	// The withdrawal follows the pause of schema15.go, which keeps the events from mail.
	steps = append(steps, withdraw)
}

// withdraw leaves two withdrawn deliveries, and an event of their aggregate that is not withdrawn.
func withdraw() {
	publish("withdrawn", "Greeted", `{}`, `{}`)
	command("events", "pass", "--state", "unpublished", "--aggregate", "withdrawn", "--subscriber", "mail", "--yes")
	sql("CREATE TABLE public.withdrawn AS SELECT id FROM events.outbox WHERE aggregate_type = 'withdrawn'")
	publish("withdrawn", "Greeted", `{}`)
}
