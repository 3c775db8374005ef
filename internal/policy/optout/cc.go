package optout

// CCRule is why a mail with a cc is refused if its body needs the link.
const CCRule = "must not be combined with an unsubscribe link, which would let the cc readers change the recipient's preferences; " +
	"send each reader their own mail, or print the link inside {{with .UnsubscribeURL}}"

// CCWarning is the warning of such a mail that was already stored.
const CCWarning = "the unsubscribe link was left out, because the mail has a cc"
