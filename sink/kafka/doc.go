// Package kafka provides a sink and a source for Kafka and for brokers that speak its protocol.
// Pass [Scheme] to [sink.Parse] or [sink.ParseSource].
//
// Begin with [the guide to brokers], which has the set-up and the minimum privileges. The details
// below also apply to the commands "outbox run" and "outbox receive".
//
// # Sending
//
// A sink has one Kafka client, with up to two connections to each broker and one to each address in
// the URL. It waits for all in-sync replicas (acks=all). A running sink notices new partitions
// within 5 s, and each key moves at most once. With ?create=true, the brokers create missing topics
// if auto.create.topics.enable is on.
//
// A record's timestamp is the time of sending, because Kafka counts retention from it. With
// ?timestamp=occurred it is the event's time, which Kafka 4 refuses if it is over an hour ahead.
//
// # Failures
//
// When a partition begins to fail, the sink retries for up to 3 s, and Kafka drops the duplicates
// of those retries. After that, the partition's events wait while the others continue. A broker
// that hangs without closing its connections can delay all topics until Kafka replaces it or a
// request to it times out, which takes 10 to 15 s with the default ?request-timeout=5s. In rare
// cases, such a request is still stored after newer events.
//
// Only the events of one destination wait if a topic is missing, forbidden or compacted, or if a
// partition has no reachable leader or too few in-sync replicas. The error for a missing topic has
// a kafka-topics.sh command. If you use TLS or a login, that command reads an administrator's
// client settings from your file admin.properties.
//
// An error with "at its advertised address" means that the broker is down, or that the worker
// cannot reach the address in its advertised.listeners.
//
// The guide lists the [size limits] above which an event becomes a dead letter. The option
// ?max-bytes= also limits each request, and its default fits Azure Event Hubs.
//
// When a quota applies, the sink slows down. Event Hubs can throttle with POLICY_VIOLATION, which
// is an [ambiguous failure].
//
// # Dry run
//
// A dry run fails if the topic's name is invalid or matches no topic, if the user may write to none
// of the matching topics, if all of them are compacted, or if the brokers refuse a producer id.
// Each broker must respond at the address that it advertises. The guide lists
// [what a dry run does not check].
//
// # Receiving
//
// The inbox reads only committed records, and follows changes at the brokers:
//
//   - It finds new partitions and new matching topics within about 5 s.
//   - If a topic is deleted and created again, it logs topic_left_out, and reads the new topic from
//     its start.
//   - If the user loses Read on a topic, it logs topic_left_out, and reads the other topics until
//     the permission returns. Without Read on the group, it logs broker_away, and waits.
//   - If retention deletes unread records, it logs entries_missed when the partition's next record
//     arrives.
//
// The inbox cannot detect a loss from compaction, or in a partition that its group has never read.
//
// Kafka does not list a topic on which the user has no permission at all. With a placeholder in the
// URL, the inbox therefore warns of such a topic when it loses the permission, but not after a
// restart.
//
// # Further privileges
//
// The guide lists the [privileges] that ?create=true needs.
//
// The sink reads cleanup.policy and max.message.bytes at first use and every five minutes, which
// requires the permission DescribeConfigs. Without it, the sink cannot detect compaction, and
// halves each batch that Kafka refuses as too large, which is slower but keeps the order.
//
// # Why the sink has its own producer
//
// The sink sends its own produce requests, because franz-go's producer keeps the order after a
// refusal only if it gets an aggregate's next record once the previous one is confirmed. With the
// broker 10 ms away, that slows one busy aggregate from 3,900 to 67 events a second.
//
// [the guide to brokers]: https://github.com/outbox/outbox/blob/main/docs/brokers.md
// [ambiguous failure]: https://github.com/outbox/outbox/blob/main/docs/failures.md#ambiguous-failures
// [size limits]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#a-message-is-too-large
// [what a dry run does not check]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#dry-run
// [privileges]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#privileges
package kafka
