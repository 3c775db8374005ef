package store

import (
	"time"

	"github.com/google/uuid"
)

// limitPlans are the statements of an admission.
func (p *planTables) limitPlans() map[string]planned {
	var readings []Reading
	var reserve []Reservation
	var send []Deferral
	var first []FirstAdmission
	for i, id := range p.ids() {
		readings = append(readings, aReading(uuid.New()))
		reserve = append(reserve, Reservation{JobID: id, Key: hotKey, Channel: "EMAIL", At: time.Now().Add(time.Hour), Booked: true})
		send = append(send, Deferral{ID: id, Token: p.token, Due: time.Now().Add(time.Hour), Book: &reserve[i]})
		first = append(first, FirstAdmission{JobID: id, Key: uuid.New(), Channel: "EMAIL"})
	}
	const key = "rate_limit_reservations_key"
	window := map[string]string{key: "(limit_key = k.limit_key) AND (reserved_at > (statement_timestamp() - "}
	read := []string{key, "rate_limit_reservations_pkey"}
	all := []string{key, "rate_limit_reservations_pkey", "rate_limit_reservations_urgent"}
	jobs, one := uuids(p.ids()), aReading(hotKey)
	return map[string]planned{
		"read": {sql: p.store.sql(reservationsSQL), args: append(readingArgs(readings), jobs), reads: all, bounds: window},
		"read a hot one": {
			sql: p.store.sql(reservationsSQL), args: append(readingArgs([]Reading{one}), jobs[:1]), reads: all, bounds: window,
		},
		"reserve": {sql: p.store.sql(reserveSQL), args: reserveArgs(reserve)},
		"admit first ones": {
			sql: p.store.sql(admitFirstSQL), args: firstAdmissionArgs(first, time.Minute, time.Second),
			reads: read, bounds: map[string]string{key: "(limit_key = c.limit_key) AND (reserved_at > (statement_timestamp() - "},
		},
		"send back": {
			sql: p.store.sql(deferSQL), args: deferArgs(send),
			reads: []string{"notification_queue_pkey", "rate_limit_reservations_pkey"},
		},
	}
}

func aReading(key uuid.UUID) Reading {
	return Reading{Key: key, Window: 10 * time.Second, Ahead: time.Second, Past: 5, Near: 50, Last: 5}
}
