package smtp

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/notifyq/notifyq"
)

func TestOnlyAnUnknownMailboxIsSuppressed(t *testing.T) {
	t.Parallel()
	for reply, want := range map[ReplyError]notifyq.SuppressionReason{
		{"RCPT", 550, "5.1.1", "Recipient address rejected: User unknown"}:        "bounce",
		{"RCPT", 550, "5.1.10", "RecipientNotFound"}:                              "bounce",
		{"RCPT", 550, "5.2.1", "This account is disabled"}:                        "bounce",
		{"RCPT", 550, "", "No such user here"}:                                    "bounce",
		{"RCPT", 550, "5.2.1", "<[recipient]>... User Unknown"}:                   "bounce",
		{"RCPT", 550, "5.1.1", "No such user, see https://help.example/senders"}:  "bounce",
		{"RCPT", 550, "5.1.1", "<[recipient]> has sent to too many recipients"}:   "",
		{"RCPT", 550, "", "[recipient]: the route does not exist"}:                "",
		{"RCPT", 550, "5.5.0", "Requested action not taken: mailbox unavailable"}: "bounce",
		{"RCPT", 450, "4.1.1", "User unknown"}:                                    "",
		{"RCPT", 550, "5.2.1", "The user is receiving mail too quickly"}:          "",
		{"RCPT", 552, "5.2.2", "Mailbox full"}:                                    "",
		{"RCPT", 550, "5.7.1", "Rejected by policy"}:                              "",
		{"RCPT", 550, "5.1.1", "Relay access denied"}:                             "",
		{"RCPT", 550, "5.1.1", "Sender verify failed"}:                            "",
		{"MAIL", 550, "5.1.1", "User unknown"}:                                    "",
		{"end of message", 550, "5.1.1", "User unknown"}:                          "",
	} {
		assert.Equal(t, want, notifyq.SuppressionOf(classify(&reply, stage(reply.Stage).moment(false), 0)), "%v", reply)
	}
}

func TestReceiptListsOnlyUnknownCopiesAsBounced(t *testing.T) {
	t.Parallel()
	receipt := new(outgoing).receipt("id", []refusedCopy{
		{"cc[0]", "full@example.test", &ReplyError{"RCPT", 552, "5.2.2", "Mailbox full"}},
		{"cc[1]", "gone@example.test", &ReplyError{"RCPT", 550, "5.1.1", "User unknown"}},
	})
	assert.Equal(t, "gone@example.test", receipt.Bounced)
}
