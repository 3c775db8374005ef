// Package aws publishes events to Amazon SQS queues and SNS topics, standard or FIFO.
//
//	publisher, err := aws.New(aws.Config{URL: "sqs://eu-central-1/123456789012/events.fifo"})
//	defer publisher.Close() // after the relay has ended
//
// You must create the queues or topics, and allow sqs:SendMessage or sns:Publish on them. One that is encrypted with your own KMS
// key also needs kms:GenerateDataKey and kms:Decrypt.
//
// The package is tested on moto and on a mock of the documented limits, and not on AWS itself.
//
// # Messages
//
// Each event is one request, and one message with the event's body. It has these attributes of the type String, and the event's
// headers. AWS allows no empty attribute, so a header without a value is omitted.
//
//	Notifyq-Id          the event's ID, the same on every attempt
//	Notifyq-Topic       the event's topic
//	Notifyq-Key         the key, if there is one
//	Notifyq-Tenant      the tenant, if there is one
//	Notifyq-Created-At  when the event was written, in RFC 3339 and UTC; omitted if the message has no room for it
//
// # Limits
//
// An event that breaks one of these rules is parked:
//
//   - A message has at most ten attributes. That leaves six headers for an event with a key and a tenant, including traceparent.
//     The limit also applies to SNS, which would silently discard the message on its way to a queue with raw delivery.
//   - The body and the attributes have at most 1 MiB on SQS, and 256 KiB on SNS. See max_message_bytes in [Config].
//   - They are UTF-8 without U+FFFE, U+FFFF and characters below U+0020, other than tabs and line breaks. For binary bodies, see
//     body in [Config].
//   - A header's name does not start with AWS. or Amazon., and has no dot at either end or beside another dot.
//
// # Order and duplicates
//
// A name that ends in .fifo selects FIFO. Events with the same tenant and key then share a message group, whose ID is a hash of
// both. An event without a key is a group of its own. The deduplication ID is the event's ID, so an ID that you choose must be
// unique among all who publish to the queue or topic.
//
// AWS deduplicates for five minutes, so consumers must still deduplicate by Notifyq-Id. A standard queue or topic neither
// deduplicates nor keeps order. The publisher logs a warning for each topic whose ordered events go to one.
//
// # Outcomes
//
//	condition                                                    outcome
//	the event breaks a limit, or AWS refuses its content         permanent
//	no connection, no valid credentials, or throttling           unavailable: the relay pauses
//	one of several queues or topics is only throttled for 3 s    rejected, so that the others go on
//	the event is a request of package forward                    not sent
//	the queue or topic, a permission or the KMS key is missing   rejected
//	a redirect, or another refusal                               rejected
//	no answer, a server error, or an answer without a message ID unknown
//	SQS answers with the checksum of another message             unknown
//
// Forwarded requests stay in the outbox for another relay. Once published they would be deleted, and a queue keeps a message for
// at most 14 days.
//
// If AWS refuses a signature because the local clock is wrong, later requests are signed with AWS's time.
package aws
