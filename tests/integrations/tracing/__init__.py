"""Sentry and OpenTelemetry, with their real SDKs."""
