// Package templates renders notifications from Go templates, with the escaping that each part of a message needs.
//
// A job stores only a template's name, a locale and variables; see [Payload]. [Set.Attach] makes a client refuse jobs that
// cannot be rendered, and [Set.Prepare] renders them in a worker. The template "mention" has one file for each channel and
// locale, such as mention/email.tmpl, mention/email.de.tmpl and mention/sms.tmpl.
//
// Templates are code: they cannot be interrupted, so never load them from users.
//
// [docs/guides/templates.md] and [docs/reference/templates.md] describe the files, variables and functions. The sections below have
// the rules for rare cases.
//
// # Files and languages
//
// CRLF is read as LF. With Config.Reload, a changed file is used after 250 ms.
//
// The nearest language follows regions and scripts. es-MX tries es-MX, es-419 and es. zh_Hans_CN tries zh-CN, zh-Hans and zh. A
// digest uses the language of its newest item's file, or the default locale if its items are plain payloads.
//
// In messages.LOCALE.json, the keys page.*, button.*, note.* and error.* are for the unsubscribe and preference pages. inbox.* is
// for the inbox, and name.* for the name of a subscription.
//
// If a digest or one of its items is right-to-left, each item's HTML gets its own dir and lang. They come from its html or body
// tag, or else its file's language. Without either, the direction is that of most of its words.
//
// File names ignore case, and hidden files are skipped. A file can replace a block of its layout. A subchannel's own file is tried in
// every suitable locale before its parent's.
//
// # Checks at scheduling
//
// Scheduling renders the branches that the job's own variables select, with and without an unsubscribe link. Jobs with the same
// variables are rendered once, or once for each user or time zone if the template reads those. If a notice's template fails only
// for one user's name, only that user's job waits.
//
// If a stored job prints null, a list or an object, its HTML shows the values, and it gets a warning. An inbox item's template
// cannot print a content reference.
//
// # Escaping
//
// No variable can expand to the unsubscribe link. After a variable that is a link, a space or punctuation such as a comma ends
// the URL. Before the "?" of a URL, a variable keeps escapes such as %20. Only inbox items, push messages and custom providers
// use the part "url".
//
// With the markup "slack", the invisible U+2060 follows the @ of a name in the "text" members of the part "json". For a
// chat's webhook, it breaks up all syntax for which that chat has no escape.
//
// In CommonMark's code spans, fenced blocks and links, variables are as typed. The delimiters grow if a variable contains them,
// and line breaks in a span become spaces. Telegram's MarkdownV2 keeps its backslashes there. A message is for Telegram if it has
// that channel, those limits or the member "telegram".
//
// In the part "json", the markup is not applied to a member whose name ends in "url", or to Telegram's reply_markup. In an email, line
// breaks in a variable become spaces. A variable in cc, bcc or replyTo can hold several addresses only if it is the member's whole value.
// The markup "markdown" adds no backslashes in a subject, a title, an email's headers or a push message's data.
//
// Where a value in a query may already be encoded, only one that cannot be is encoded: an email address, a phone number, a time with its
// offset, padded base64, or a text such as "R&D". A variable that is a whole URL or a whole query is never changed.
//
// # HTML
//
// Conditional comments, <![if …]>, <?xml …?> and CDATA are kept. A variable in them cannot end the comment, unless it is printed
// with raw.
//
// In an email, text outside the definitions is HTML if it starts with a common tag, or has one after a leading comment or prolog.
// Only the file decides this, never a variable.
//
// If the items of a digest have different style sheets, each selector gets a class that limits it to its item. A selector for a
// mail client's own elements, such as "#outlook a", then has no effect.
//
// .TextFromHTML keeps the meaning of struck-out and raised text:
//   - "Was <s>$30</s> now $20" becomes "Was ~~$30~~ now $20".
//   - "<del>Monday</del> Tuesday" becomes "Tuesday". Struck-out text is omitted if it and the next word are both capitalized.
//   - "$19<sup>99</sup>" becomes "$19.99", with the file's decimal separator. This needs a currency, and two raised or smaller
//     digits.
//   - "10<sup>3</sup>", "CO<sub>2</sub>" and "1<sup>st</sup>" become "10³", "CO₂" and "1st".
//
// Styles count if they are inline, or selected by element, class, ID or ancestor outside a media query.
//
// A file's HTML can be a whole document. A layout or a digest merges such documents into one, including their head elements. Anchors,
// placeholders such as %unsubscribe_url%, and the links of a page with its own base element are not made absolute.
//
// .TextFromHTML keeps paragraphs, lists, table rows and alt texts, and writes a link as "label (URL)". It omits hidden elements.
//
// # Numbers and dates
//
// The number 1.0E7 becomes 10000000. Formatted numbers are exact up to 39 digits. money warns of a number such as 4900.0.
// moneyMajor shows up to six decimals if the amount has them.
//
// .Date also reads "2030-03-05 11:00:00 +0100", "Tue, 5 Mar 2030 10:00:00 GMT" and similar forms of at most 200 bytes. If a time
// is shown with its own offset, MST prints that offset. In a Go layout, a month with a day is inflected, as in Polish "5 marca".
// "3:04 PM" gets the language's word and order. Machine layouts such as RFC 1123 stay in English.
//
// In English, the styles from "short date" to "full date" give "3/5/30", "Mar 5, 2030", "March 5, 2030" and "Tuesday, March 5,
// 2030". "datetime" gives "March 5, 2030 at 4:30 PM".
//
// A zero such as 0.00 is false in a condition. A function that needs a number also accepts a string such as "1", but two strings are
// compared as text. A foreign currency is never shown with the symbol of the reader's own.
//
// Formats come from Unicode CLDR 48. If the reader's language is not the file's, a short or medium date becomes long. If the fixed text
// UTC, GMT or Z follows a time and the job has no zone, the time is shown in UTC.
//
// # Digests
//
// A template's result is also skipped if it exceeds 10 MiB. If the combined email exceeds that too, it shows only the first 500
// bytes of each item's subject and text.
//
// The "digest" file is skipped if it fails on items that are all plain payloads. The layout is left out of a combined email if
// the items lack its variables. If all items are plain, either is also left out if it prints a missing unsubscribe link.
//
// If the layout has no "text", and has "autotext" or an item uses .TextFromHTML, the combined email's text includes that of the
// layout's HTML.
//
// If two items have different images with one contentId, the later items go into the next digest. If all items are plain, the
// default summary remains instead, as it does beyond 20 attachments. While only some workers have templates, the attempts of a
// digest of plain items can differ. They have the same delivery key, recipient and items.
//
// A digest is shortened only by cutting variables to 100 characters, and by removing Slack's dividers. In a "digest" file, the
// variables of each item are cut before its .Text. If that is not enough, the digest becomes a list of its items.
//
// The list has as many items as fit with variables of 100 characters, and counts the rest. An item's links and ranges keep 500
// characters. The newest item's push data is cut only if it leaves no room for one item. On a channel without limits, the list
// has Telegram's.
//
// Beyond 20 attachments, the later items go into the next digest. A digest of plain items keeps the default summary if an item has neither
// text nor HTML, or if its channel is not email and has no "digest" file.
//
// A digest that a user has chosen is split if its items differ in data, replyTo, the sender's address or a member of your own, unless that
// member's name starts with "_". It does not use a template or layout that shows a variable for only some of its items. If it has plain
// items and is too long, Prepare may be called again with another text and delivery key. If both calls return the same payload, the hook
// has written its own summary, so the digest is not split.
//
// # Message size
//
// Telegram counts most emoji as two characters, and Slack counts "&amp;" as five. Most of Slack's other Block Kit limits also
// apply.
//
// Whole lists or objects in "json" are never cut. A stored job that cannot be made to fit is passed to its provider unchanged.
//
// On CHAT and on your own channels, the markup "slack" or "telegram" selects that vendor's limits. So does a vendor's member in the payload.
//
// A message is shortened in these steps, until it fits:
//  1. Visible variables are cut, but not below 100 characters. Those in a push message's data follow.
//  2. The output of each range is cut.
//  3. Variables are cut further, but not below 30 characters.
//  4. Links of more than 500 characters are omitted, and the steps start again.
//  5. On Slack, variables are cut still further, and shorter links are omitted.
//
// A Slack message with too many blocks first loses its dividers. It then keeps its first 48 blocks and its last.
//
// # SMS
//
// A cut or truncate ends in "..." instead of "…", which stays in GSM-7. Formats do too, so "août" becomes "aout". Scripts other
// than Latin are kept.
//
// Quotes, dashes, ellipses, bullets and special spaces are replaced, and invisible marks are removed. The message stays as it is
// if it would cost more or exceed its limit, or if a link would change. So does markup other than "plain".
//
// # Revealed messages
//
// When a worker records a template or digest as sent, it also stores what a reveal needs:
//   - A hash of the templates that it used, and a 16-bit checksum of the message. A reveal has a note if its checksum differs.
//   - The recipient's or policy's time zone, the length of the unsubscribe link, and whether the category was essential.
//   - The items that a digest omitted, and why. Erasure keeps only these.
//
// .User.Unread has the value that was sent. Links in your own variables are unchanged. A job with neither a template nor a digest
// shows its stored payload, with any {{unsubscribe_url}} placeholder. For an item of a digest, a note names the digest, and says
// if that omitted the item or has been deleted.
//
// A job without that record is shown with its own time zone, the category's current policy and all of a digest's items. A note
// says so. A long message may be shortened differently.
//
// # Work that jobs share
//
// A worker decodes the same variables once for the jobs that it is sending, if their payloads have up to 256 KiB. In HTML, a loop
// such as {{range .Data.articles}} also runs once. It runs for each job if it has an else, or uses $ or a variable other than its
// index and element.
//
// One of Config.Funcs may take or return something other than a string, a number, a boolean or a time. Each job then runs every
// loop and gets its own copy of the variables, so a function may modify its arguments.
//
// [docs/guides/templates.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/templates.md
// [docs/reference/templates.md]: https://github.com/notifyq/notifyq/blob/main/docs/reference/templates.md
package templates
