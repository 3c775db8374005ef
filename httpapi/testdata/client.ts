// Must compile against the types that openapi-typescript generates. The test appends examples and real responses.
import type { components, operations } from "./api";

type Schemas = components["schemas"];
type Body<Id extends keyof operations> = NonNullable<operations[Id]["requestBody"]> extends { content: { "application/json": infer B } } ? B : never;

const minimal: Body<"schedule-notification"> = { idempotencyKey: "k", recipient: "ann@example.com", channel: "EMAIL", payload: { any: 1 } };
({ notifications: [minimal, { ...minimal, sendAt: null, priority: null }] }) satisfies Body<"schedule-notifications">;
({ status: "FAILED" }) satisfies operations["list-notifications"]["parameters"]["query"];

({
  from: "Billing <billing@example.com>",
  cc: ["bob@example.com", { name: "Cleo", email: "cleo@example.com" }],
  bcc: null,
  subject: "Your invoice",
  html: { $contentRef: [{ text: "Hello" }, "id"] },
  headers: { "List-Unsubscribe": "<https://example.com/u>" },
  attachments: [{ name: "invoice.pdf", content: "JVBERg==" }],
  template: { id: "invoice", variables: { total: 5 } },
}) satisfies Schemas["EmailMessage"];
({ text: "Your code is 123456" }) satisfies Schemas["SmsMessage"];

declare const subscription: PushSubscription;
({ title: "Shipped", ttl: 60, subscription: subscription.toJSON(), apns: { aps: { badge: 1 } } }) satisfies Schemas["PushMessage"];

// @ts-expect-error: the priority is unknown
({ ...minimal, priority: "URGENT" }) satisfies Body<"schedule-notification">;
// @ts-expect-error: the recipient is required
({ ...minimal, recipient: null }) satisfies Body<"schedule-notification">;
// @ts-expect-error: the member is misspelled
({ subjet: "Your invoice" }) satisfies Schemas["EmailMessage"];
