// Package smtp delivers notifications as email through an SMTP server.
//
//	cfg, err := smtp.ParseURL(os.Getenv("SMTP_URL")) // smtp://user:password@mail.example.com:587
//	cfg.From = "Shop <no-reply@shop.example>"
//	provider, err := smtp.New(cfg)
//
// # Payload
//
// The payload is a [message.Email]. SMTP has no templates, so a payload with a template also needs a subject and a
// body, which are sent with a warning.
//
// Null fields count as absent. Unknown fields are ignored, so one payload can serve several channels. Duplicate
// fields, wrong types and other violations are permanent errors. Use Check to detect them before scheduling.
//
// # Messages
//
// Each call sends one message. Connections are reused and commands are pipelined. If a reused connection fails before
// the end of the message, the same call replaces it once. All other retries are left to the queue.
//
// SMTP has no idempotency keys. The Message-ID is <delivery key@domain> on every attempt and after a redrive, so
// receivers can drop duplicates, but they are not required to. The receipt's ProviderID is the server's queue ID if
// the reply contains one, and the Message-ID otherwise. Messages carry "Auto-Submitted: auto-generated" (RFC 3834) to
// suppress automatic replies.
//
// To prevent header injection, tabs and line breaks in the payload's subject and names become spaces. Other control
// characters, and any in an address, are rejected before connecting.
//
// Addresses may have a display name, but no address literal. Only a local part with misplaced dots may
// be quoted, as in "first..last"@example.jp. Internationalized domains are sent in xn-- form. A non-ASCII local part
// requires a server that supports SMTPUTF8.
//
// If the server refuses the job's recipient, no copies are sent. If it refuses a cc or bcc address, the other
// recipients get the email once and the receipt has a warning.
//
// That includes a temporary refusal, and a non-ASCII local part if the server does not offer SMTPUTF8. The copy is not
// retried.
//
// # Connections
//
// A message takes two round trips if the server offers PIPELINING, and four otherwise. A busy connection is replaced
// between messages every 5 minutes. It is also replaced after 10 messages to Exim, which is recognized by its greeting
// or its queue IDs, or after the number that the server announces with LIMITS MAILMAX. That number includes refused
// messages. If both limits apply, the lower one counts.
//
// A reused connection has failed if, before the final dot, it disconnects, replies with 421 or 530, reports a
// per-connection limit, refuses MAIL, or gives no first reply within 5 seconds. The message is then sent on a new
// connection, unless the reply states a delay.
//
// If a server that has never greeted stays silent for 10 seconds, the provider tries a TLS handshake on a second
// connection. If the port turns out to speak TLS or HTTP, the job waits with an error that says so.
//
// # Outcomes
//
// See [docs/providers/smtp.md] for the full classification of replies. In summary:
//
//   - By default, 4yz replies are retried and 5yz replies are permanent.
//   - Enhanced status codes (RFC 3463) and known texts override the default. Quota, credit and sender problems are
//     classified as misconfigured. Rate limits make the worker slow down.
//   - A 5yz reply to MAIL or an earlier command is classified as misconfigured. So are an invalid certificate and
//     missing STARTTLS or AUTH support; in these cases neither the message nor the password is sent.
//
// Other failures depend on whether the final dot, which ends the message, has been written:
//
//	connection failure, TLS failure or timeout before MAIL   unavailable
//	an address that Config.Guard refuses                     misconfigured, not sent
//	cancellation or lost connection before the dot           not sent, retried
//	cancellation or lost connection after the dot            ambiguous
//	invalid recipient or payload                             permanent, not sent
//	non-ASCII recipient without SMTPUTF8                     permanent
//	QUIT fails after the message was accepted                accepted
//
// Servers use 5.7.1 both for "relaying denied" and for a recipient's policy. It is permanent unless its text matches
// a known account problem, or denies access to a session without a login. Such a denial has the recipient scope until
// five different addresses got it in a row.
//
// An unknown mailbox without an enhanced status code is marked with [notifyq.Suppress] only if the same Provider has
// sent mail to its domain in the last 15 minutes. Some servers refuse a client in the same words. Mail from before a
// lost connection, or before five such refusals in a row, does not count.
//
// A rejected MAIL command indicates a configuration problem, because it names only the sender. The exception is a
// non-ASCII recipient: MAIL then requests SMTPUTF8, and a rejection is permanent.
//
// Every failure before MAIL has the provider scope. A reply to MAIL never has the recipient or destination scope. If
// Config.RetryDelay applies to a reply, scopes wider than the recipient are inferred instead, so that the delay does
// not pause them.
//
// # Timeouts
//
// Deliver returns when its context is done. The default timeouts follow RFC 5321, section 4.5.3.2: five minutes for
// the greeting and each command, and ten for the reply to the final dot. Timing out earlier causes duplicates, so
// give the channel an equally long provider timeout. It may exceed the worker's lease.
//
// # Caveats
//
//   - Acceptance by the server does not guarantee delivery. Bounces arrive later in the sender's mailbox.
//   - The provider does not sign with DKIM. Configure signing on the submission server.
//   - PLAIN, LOGIN and XOAUTH2 authentication are supported, and require TLS except on loopback.
//
// [docs/providers/smtp.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/smtp.md
package smtp
