// Package sdktest tests the publish and delivery spans with the OpenTelemetry SDK. It is a separate
// module, so that importing the outbox does not change a service's SDK version.
package sdktest
