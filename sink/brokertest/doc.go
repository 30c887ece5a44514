// Package brokertest starts message brokers, and tests every broker sink against the same contract.
// Only the benchmarks import it.
package brokertest
