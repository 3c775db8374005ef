package cli

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"net/url"
	"time"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func purgeCommand() command {
	return command{
		name: "purge", args: "TENANT", summary: "permanently delete a tenant's data",
		more: "Revokes the tenant's keys and stops its jobs. Workers then delete everything except usage, the audit log and hashes of\n" +
			"opt-outs. The command exits with 5 while the purge is running. It needs the tenants scope.",
		example: "notifyq purge acme -yes -wait -reason \"Contract ended\"",
		prepare: func(flags *flag.FlagSet) run {
			show := flags.Bool("show", false, "show the latest purge instead of starting one")
			follow := flags.Bool("wait", false, "wait until the purge has finished")
			yes := flags.Bool("yes", false, "skip the confirmation prompt")
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				tenant, err := one(args, "tenant")
				if err != nil {
					return err
				}
				path := "/tenants/" + url.PathEscape(tenant) + "/purge"
				if !*show {
					if err := s.approve(ctx, "Permanently delete all data of "+tenant+", including unsent jobs?", reason, *yes); err != nil {
						return err
					}
					if _, err := s.post(ctx, path, api.Reason{Reason: *reason}, new(api.Purge)); err != nil {
						return err
					}
				}
				return s.showPurge(ctx, path, *follow)
			}
		},
	}
}

func (s *session) showPurge(ctx context.Context, path string, follow bool) (err error) {
	var p api.Purge
	var raw json.RawMessage
	for {
		if raw, err = s.get(ctx, path, &p); err != nil {
			return err
		}
		if p.State == api.PurgeDone || !follow {
			break
		}
		if !wait(ctx, time.Second) {
			return errors.New("stopped waiting; the purge continues")
		}
	}
	if s.json {
		err = s.object(raw)
	} else if p.State == api.PurgeDone {
		s.println(p.Tenant + " was purged at " + s.clock(p.FinishedAt.Time) + ", with " + count(p.Jobs, "job") + ".")
	}
	if err == nil && p.State != api.PurgeDone {
		return &failure{exitRemain, "the purge is running, and workers have deleted " + count(p.Jobs, "job") + "; follow it with -show -wait"}
	}
	return err
}
