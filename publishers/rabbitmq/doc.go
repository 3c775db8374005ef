// Package rabbitmq publishes events to a RabbitMQ exchange over AMQP 0-9-1.
//
//	publisher, err := rabbitmq.New(rabbitmq.Config{URL: "amqps://shop:password@mq.example.com/vhost?exchange=events"})
//	defer publisher.Close() // after the relay has ended
//
// You must create the exchange and bind durable queues to it; the publisher creates nothing. Use quorum queues if confirmed
// events must survive the loss of a server. The user needs write permission on the exchange.
//
// # URL
//
// The scheme is amqp, or amqps for TLS. The path is the virtual host, which is / by default. Only these parameters are allowed:
//
//	exchange                the exchange; required
//	auth_mechanism          plain (the default), amqplain, or external for the client certificate; can be repeated
//	cacertfile              a PEM file of trusted certificates, instead of the system's
//	certfile, keyfile       the PEM files of a client certificate
//	server_name_indication  the name in the broker's certificate, if it is not the host
//	verify                  verify_peer or verify_none; the broker's certificate is verified with both
//	channel_max             the most channels to open; 2,047 by default
//	frame_max               the largest frame, in bytes
//	heartbeat               the heartbeat timeout, in seconds; 10 by default
//	connection_timeout      the time to open the TCP connection, in milliseconds
//
// The broker can lower channel_max, frame_max and heartbeat, and 0 selects its value.
//
// The files are read again for each connection, so certificates can be renewed without a restart.
//
// # Messages
//
// Each event is one persistent message with the event's body and headers. Its routing key is the topic, and its message_id is
// the event's ID. The headers Notifyq-Topic and Notifyq-Key are added. A Content-Type header also sets content_type.
//
// These are added if they fit into the frame:
//
//	Notifyq-Tenant      the tenant, if there is one
//	Notifyq-Created-At  when the event was written, in RFC 3339 and UTC
//	content_encoding    a Content-Encoding header of up to 255 bytes
//	correlation_id      a Correlation-Id, Correlation_Id, CorrelationId or X-Correlation-Id header of up to 255 bytes
//
// # Outcomes
//
//	condition                                                outcome
//	the body, topic or headers are too large                 permanent
//	disconnected, closed, or blocked by a resource alarm     unavailable: the relay pauses
//	the disk is low, or the channels cannot keep up          unavailable
//	no channel is free, and the topic gets no confirmations  not sent
//	no queue is bound to the topic                           rejected
//	a queue refuses the message, for example when full       rejected
//	the exchange or a permission is missing                  rejected
//	the context or connection ends before the confirmation   unknown
//	confirmed                                                accepted
//
// If an earlier attempt is still unconfirmed, a retry through the same Publisher waits for it instead of sending a copy.
//
// # Caveats
//
//   - RabbitMQ does not deduplicate. Consumers must do so by message_id.
//   - A request of package forward counts as published once any queue has it, and AMQP cannot list bindings. If the exchange is a
//     fanout, or has a # binding or an alternate exchange, give requests their own relay and exchange.
//   - If one of several queues refuses a message, each retry reaches the other queues again.
//   - Each event in flight uses a channel. If the broker limits the channels of a user or node, set channel_max. Otherwise, the
//     broker disconnects the publisher, which reconnects with fewer channels and repeats the unconfirmed events.
//     One topic uses at most three quarters of the channels, and idle channels close within 30 s.
//   - The URL has one host. Reach a cluster through a load balancer or a DNS name with several addresses.
package rabbitmq
