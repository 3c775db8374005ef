// Package httpapi serves notifyq's HTTP API from your own server. It is the handler that notifyq-api runs, with the same
// routes, validation, limits, error responses (RFC 9457 problem details) and tenant isolation.
//
// You supply authentication: [Config].Authenticate maps each request to an [Identity], and the handler enforces that
// identity's tenant and scopes.
//
//	api, err := httpapi.New(httpapi.Config{Client: client, Authenticate: authenticate})
//	if err != nil {
//		return err
//	}
//	mux.Handle("/queue/", http.StripPrefix("/queue", api))
//
// The Location and Link response headers include the stripped prefix.
//
// The handler limits body sizes, memory, concurrent requests and database time. TLS, connection limits and the
// [http.Server] read and write timeouts are your server's responsibility. API keys, health checks and the OpenAPI
// document are features of notifyq-api and are not included. For metrics and the web console, see the metrics and
// console packages. Package users/api adds the routes for users.
//
// notifyq-api uses a ReadHeaderTimeout of 5 seconds, a ReadTimeout of 30 seconds and a WriteTimeout of 60 seconds. The JSON form of
// /metrics also exists only there.
package httpapi
