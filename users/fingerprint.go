package users

// This file tells a repeated notice from another one with the same key.

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// fingerprint identifies a valid notice apart from its audience. It omits sensitive contents, because a short code could be
// recovered from a hash. It is stored, so its input must not change between releases.
func (n *Notice) fingerprint() []byte {
	sendAt, expiresAt := n.timesIn("UTC")
	text := unicode15.Appendf(nil, "%q %q %q %q %d %d %d %t %t %t", n.Category, n.Template, n.Group, n.DigestKey,
		sendAt.UnixMicro(), expiresAt.UnixMicro(), int(n.Priority), n.Local, n.Sensitive, n.Replace)
	if n.Channels != nil {
		text = fmt.Appendf(text, " %s ", distinct(n.Channels))
	}
	if !n.Sensitive {
		text = n.appendContents(text)
	}

	sum := sha256.Sum256(text)
	return sum[:16]
}

func (n *Notice) appendContents(text []byte) []byte {
	text = strictjson.AppendCanonical(text, n.Data)
	for _, channel := range slices.Sorted(maps.Keys(n.Extra)) {
		text = strictjson.AppendCanonical(append(text, channel...), n.Extra[channel])
	}
	return text
}

// fingerprintIn returns the fingerprint of a notice as its caller gave it. The category's priority is no part of it, so that
// repeats match after that has changed.
func (n *Notice) fingerprintIn(sensitiveCategory bool) []byte {
	notice := *n
	notice.Priority = cmp.Or(n.Priority, notifyq.PriorityNormal)
	notice.Sensitive = n.Sensitive || sensitiveCategory
	return notice.fingerprint()
}

// applyCategory completes the notice with its category's settings.
func (f *fanOut) applyCategory() {
	notice := *f.given
	notice.Priority = cmp.Or(notice.Priority, f.category.Priority, notifyq.PriorityNormal)
	notice.Sensitive = notice.Sensitive || f.category.Sensitive

	f.notice = &notice
	f.fingerprint = f.given.fingerprintIn(f.category.Sensitive)
}

// A record is what user_notices has about the notice that a user got.
type record struct {
	fingerprint []byte
	hash        []byte // see sensitiveHash; releases before 0.5.0 stored none
}

// differsFrom reports whether a user's record is of another notice.
func (f *fanOut) differsFrom(user *addressee, earlier record) bool {
	if len(earlier.hash) > 0 && !bytes.Equal(earlier.hash, f.sensitiveHash(user)) {
		return true
	}
	if bytes.Equal(earlier.fingerprint, f.fingerprint) {
		return false
	}

	// The category may have become sensitive since, or the reverse. The earlier call may have named the priority that is now inherited.
	if f.formerFingerprints == nil {
		named := *f.given
		named.Priority = f.notice.Priority
		f.formerFingerprints = [][]byte{f.given.fingerprintIn(!f.category.Sensitive), named.fingerprintIn(false), named.fingerprintIn(true)}
	}
	return !slices.ContainsFunc(f.formerFingerprints, func(former []byte) bool { return bytes.Equal(earlier.fingerprint, former) })
}

// sensitiveHash covers the contents that a sensitive notice's fingerprint omits. Its key is the user's secret, which changes only
// at erasure.
func (f *fanOut) sensitiveHash(user *addressee) []byte {
	if f.contentSum == nil {
		sum := sha256.Sum256(f.given.appendContents(nil))
		f.contentSum = sum[:]
	}

	mac := hmac.New(sha256.New, user.secret)
	mac.Write([]byte("sensitive notice\n" + f.given.Key + "\n"))
	mac.Write(f.contentSum)
	return mac.Sum(nil)[:16]
}
