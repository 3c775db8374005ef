// Package app implements notifyq-api and notifyq-worker. A Node runs the API, a worker or both on one pool, with
// health checks and metrics. Main handles the command line. A process survives database outages and a missing or
// outdated schema, reporting them in /readyz and the log. It exits on invalid settings, and a worker also exits if the
// database rejects its credentials.
package app
