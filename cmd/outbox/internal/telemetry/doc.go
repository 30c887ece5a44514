// Package telemetry exports OpenTelemetry traces, as configured by the OTEL_* variables.
package telemetry
