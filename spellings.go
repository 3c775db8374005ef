package notifyq

import (
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
)

// spellings finds the keys of all spellings of a recipient. Search and erasure share it, so they always agree.
type spellings struct {
	c      *Client
	server *pgxpool.Pool
	tenant *string
	steps  int // see store.Forms; 0 is the exhaustive search of an erasure

	keys    recipientKeys
	numbers []string // the international phone numbers that match the recipient
}

func (c *Client) findSpellings(ctx context.Context, server *pgxpool.Pool, tenant *string, recipient string, steps int) (s *spellings, err error) {
	s = &spellings{c: c, server: server, tenant: tenant, steps: steps}
	if s.keys, err = c.recipientKeys(ctx, server, tenant, "", recipient, steps); err != nil {
		return nil, err
	}
	clean, _ := address.Clean("", recipient)
	if mailbox := address.Mailbox(clean); mailbox != "" {
		return s, s.addMailbox(ctx, mailbox)
	}
	if number := address.Number(clean); number != "" {
		return s, s.addNumber(ctx, clean, number)
	}
	return s, nil
}

func (s *spellings) addMailbox(ctx context.Context, mailbox string) error {
	key := s.c.recipientKey(ChannelEmail, mailbox)
	s.keys.add(ChannelEmail, key)
	forms, err := s.forms(ctx, []string{mailbox, key}, address.Dropped())
	if err != nil {
		return err
	}
	named, err := s.c.store.NamedForms(ctx, s.server, s.tenant, mailbox)
	for _, form := range append(forms, named...) {
		if address.Mailbox(form.Recipient) == mailbox {
			s.keys.add("", form.Key)
		}
	}
	return err
}

func (s *spellings) addNumber(ctx context.Context, typed, number string) (err error) {
	if isID, err := s.isID(ctx, typed); isID || err != nil {
		return err
	}
	if s.numbers, err = s.internationals(ctx, number); err != nil {
		return err
	}
	formats := []string{number}
	for _, international := range s.numbers {
		s.keys.add(ChannelSMS, s.c.recipientKey(ChannelSMS, international))
		formats = append(formats, address.Formats(international)...)
	}
	forms, err := s.forms(ctx, formats, append(address.Dropped(), "/"))
	for _, form := range forms {
		if slices.Contains(formats, address.Number(form.Key)) {
			s.keys.add(phoneChannel(form.Key), form.Key)
		}
	}
	return err
}

// phoneChannel returns the channel on which key is a phone number, or "" for all channels. On other channels than SMS,
// digits without a plus sign may be another person's ID.
func phoneChannel(key string) Channel {
	if strings.Contains(key, "+") {
		return ""
	}
	return ChannelSMS
}

// isID reports whether text, although it resembles a phone number, is in use as a user or chat ID.
func (s *spellings) isID(ctx context.Context, text string) (bool, error) {
	switch text[0] {
	case '+', '0':
		return false, nil
	case '-': // a Telegram group
		return true, nil
	}
	job, err := s.latest(ctx, store.RecipientKey{Key: text})
	return job != nil && job.Channel != string(ChannelSMS), err
}

// internationals returns number in international format. Unless the client's configuration converts a national number,
// it looks for jobs under every country code.
func (s *spellings) internationals(ctx context.Context, number string) (numbers []string, err error) {
	for _, known := range []string{number, address.Number(s.c.recipientKey(ChannelSMS, number))} {
		if strings.HasPrefix(known, "+") {
			return []string{known}, nil
		}
	}
	const shortestWithoutPlus = 11 // shorter numbers are probably national
	candidates := address.Internationals(number)
	var texts []string
	for _, candidate := range candidates {
		texts = append(texts, candidate, "00"+candidate[1:])
		if digits := candidate[1:]; len(digits) >= shortestWithoutPlus {
			texts = append(texts, digits)
		}
	}
	forms, err := s.forms(ctx, texts, []string{" ", "-", "(", ")"}) // each separator adds a lookup to each step
	if err != nil {
		return nil, err
	}
	for _, form := range forms {
		job, err := s.latest(ctx, store.RecipientKey{Key: form.Key, Channel: string(phoneChannel(form.Key))})
		if err != nil {
			return nil, err
		}
		found := "+" + strings.TrimPrefix(address.Number(form.Key), "+")
		if job != nil && slices.Contains(candidates, found) && !slices.Contains(numbers, found) {
			numbers = append(numbers, found)
		}
	}
	return numbers, nil
}

// forms returns the stored keys that differ from one of texts only in case and in dropped characters.
func (s *spellings) forms(ctx context.Context, texts, dropped []string) ([]store.Form, error) {
	letters := make([]string, len(texts))
	for i, text := range texts {
		letters[i] = address.Letters(text)
	}
	slices.Sort(letters)
	steps := s.steps
	if steps > 0 {
		steps += 20 * len(letters) // a step for each digit of each number
	}
	letters = slices.Compact(letters)
	forms, err := s.c.store.Forms(ctx, s.server, s.tenant, letters, dropped, true, steps)
	if err != nil || steps > 0 {
		return forms, err
	}
	copies, err := s.c.store.EventForms(ctx, s.server, letters, dropped)
	return append(forms, copies...), err
}

// latest returns the tenant's newest job with one of the keys, or nil.
func (s *spellings) latest(ctx context.Context, keys ...store.RecipientKey) (*store.Job, error) {
	page, err := s.c.store.List(ctx, s.server, store.Filter{Tenant: s.tenant, RecipientKeys: keys}, uuid.Max, 1, listScan)
	if len(page.Jobs) == 0 {
		return nil, err
	}
	return &page.Jobs[0], nil
}
