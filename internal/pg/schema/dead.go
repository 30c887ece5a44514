package schema

// DeadRetryCount is the value to which retry_count is raised when a delivery becomes a dead letter,
// however few attempts have failed. It stays there when an operator retries the delivery. Queries
// that were written for a classic outbox table identify dead letters by this count.
const DeadRetryCount = 10
