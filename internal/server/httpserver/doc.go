// Package httpserver provides an HTTP server with limits and graceful shutdown, and common middleware. Wrap adds
// request IDs, request logging, security headers and panic recovery. Routes turns a mux's 404 and 405 into problem
// details.
package httpserver
