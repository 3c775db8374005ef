//go:build linux

package main

import (
	"fmt"

	"github.com/notifyq/notifyq"
)

// forwardedJob is a job that a request asks for, or that a database has.
type forwardedJob struct {
	Database string
	Tenant   string
	Key      string // unique across tenants
	Payload  string // unique across keys
	Priority notifyq.Priority
}

// forwardLedger compares what the sources wrote with what became of it. It uses no result that a receiver has returned.
type forwardLedger struct {
	requests    []forwardedRequest
	quota       int
	newMonth    bool // the quotas started again during the run
	backlogFull bool // the requests of backlogClass may still wait

	jobs     []forwardedJob
	refusals map[string]string // the reason, by body
	sent     map[string]bool   // the payloads that the provider got
	kept     map[string]bool   // the bodies in the sources' outboxes, except for refusals
	inBroker int64             // requests that the broker could still deliver
}

func (l *forwardLedger) check(r *report) {
	stored := map[string]forwardedJob{}
	for _, job := range l.jobs {
		if _, twice := stored[job.Key]; twice {
			r.violate("duplicate", "%s has several jobs", job.Key)
		}
		stored[job.Key] = job
		r.count("jobs", fmt.Sprint(job.Priority, " in ", job.Database), 1)
	}

	for _, req := range l.requests {
		if !req.committed {
			r.count("requests", "rolled back", 1)
			continue
		}
		l.checkRequest(req, stored[req.job.Key], r)
	}

	if l.inBroker != 0 && !l.backlogFull {
		r.violate("kept", "the broker still has %d requests", l.inBroker)
	}

	l.checkOrigins(r)
	for _, database := range destinationNames() {
		l.checkQuota(quotaClass.in(database), r)
	}
}

// checkRequest checks a committed request. job has its key, or is zero.
func (l *forwardLedger) checkRequest(req forwardedRequest, job forwardedJob, r *report) {
	if l.backlogFull && req.class == backlogClass {
		return
	}

	key := req.job.Key
	if l.kept[req.body] {
		r.violate("kept", "%s is still in its source", key)
	}

	reason, refused := l.refusals[req.body]
	switch {
	case job == req.job:
		l.checkStored(req, r)
	case !refused:
		r.violate("lost", "%s (%s) of %s has no job and no refusal", key, req.condition, req.job.Tenant)
	case reason == "":
		r.violate("refused", "%s was refused without a reason", key)
	case req.condition != validRequest:
		r.count("requests", string(req.condition)+" and refused", 1)
	case job.Key == key:
		r.count("requests", "refused for a reused key", 1)
	default:
		r.violate("refused", "%s is valid, but was refused: %s", key, reason)
	}
}

func (l *forwardLedger) checkStored(req forwardedRequest, r *report) {
	r.count("requests", string(req.condition)+" and stored", 1)
	reason, refused := l.refusals[req.body]
	sent := l.sent[req.job.Payload]

	switch {
	case req.condition == expiredRequest || req.condition == malformedRequest:
		r.violate("accepted", "%s is %s, but has a job", req.job.Key, req.condition)
	case req.condition == expiringRequest && !sent:
		// Its job expired. A second copy may have been refused while the first was being stored.
	case refused:
		r.violate("refused", "%s has a job, but was also refused: %s", req.job.Key, reason)
	case !sent && req.class != quotaClass:
		r.violate("unsent", "the job of %s did not reach the provider", req.job.Key)
	}
}

// checkOrigins finds the jobs and refusals of requests that were rolled back, changed or misrouted.
func (l *forwardLedger) checkOrigins(r *report) {
	wanted := map[forwardedJob]bool{}
	written := map[string]bool{}
	for _, req := range l.requests {
		if req.committed {
			wanted[req.job] = true
			written[req.body] = true
		}
	}

	for _, job := range l.jobs {
		if !wanted[job] {
			r.violate("unrequested", "no committed request has the job %+v", job)
		}
	}
	for body := range l.refusals {
		if !written[body] {
			r.violate("unrequested", "no committed request has the refused body %s", body)
		}
	}
}

func (l *forwardLedger) checkQuota(tenant string, r *report) {
	var jobs, sent int
	for _, job := range l.jobs {
		if job.Tenant != tenant {
			continue
		}

		jobs++
		if l.sent[job.Payload] {
			sent++
		}
	}

	allowed := l.quota
	if l.newMonth {
		allowed *= 2
	}

	r.count(fmt.Sprint("sent under a quota of ", l.quota), "by "+tenant, sent)
	if sent < min(jobs, l.quota) || sent > allowed {
		r.violate("quota", "%s sent %d jobs under a quota of %d", tenant, sent, l.quota)
	}
}

// checkWorkload fails a run that did not reach the tenants' limits. The backlogs must still be full.
func (l *forwardLedger) checkWorkload(r *report) {
	jobs := map[string]int{}
	stored := map[string]bool{}
	for _, job := range l.jobs {
		jobs[job.Tenant]++
		stored[job.Key] = true
	}

	waiting := 0
	for _, req := range l.requests {
		if req.committed && req.class == backlogClass && !stored[req.job.Key] {
			waiting++
		}
	}

	r.count("backlogs", "requests waited for room", waiting)
	if waiting == 0 {
		r.violate("workload", "no request met a full backlog")
	}
	for _, database := range destinationNames() {
		if jobs[quotaClass.in(database)] <= l.quota {
			r.violate("workload", "no job in %s exceeded the quota", database)
		}
	}
}
