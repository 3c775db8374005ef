package diagnose

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func groupRates(tenant, group string, sent, bounced, complained int) store.Reputation {
	return store.Reputation{
		CountFilter:    store.CountFilter{Tenant: &tenant, Channel: new("SMS"), Group: &group},
		DeliveryCounts: store.DeliveryCounts{Sent: sent, HardBounced: bounced, Complained: complained},
	}
}

func TestChannelAlarmCoversWhatNoTenantExplains(t *testing.T) {
	t.Parallel()
	s := healthyQueue()
	s.channels[0].Reports = notifyqtype.ReportRates{Sent: 250, Bounced: 10}
	all := s.report().Problems
	require.Len(t, all, 1)
	require.Equal(t, "The SMS channel's bounce rate over the last day is 4.00%.", all[0].Text)
	require.Equal(t, "notifyq deliverability -channel SMS -since 2d", all[0].Command)

	s.reputations = []store.Reputation{groupRates("acme", "spring", 63, 10, 0)}
	all = s.report().Problems
	require.Len(t, all, 1)
	require.Equal(t, "acme", all[0].Tenant)

	s.tenant, s.reputations = new("bolt"), nil
	require.Empty(t, s.report().Problems)
}

func TestAlarmsAreBounded(t *testing.T) {
	t.Parallel()
	s := healthyQueue()
	for i := range 150 {
		s.reputations = append(s.reputations, groupRates("loud", fmt.Sprint(i), 100, 50, 0), groupRates(fmt.Sprint(i), "g", 63, 14, 0))
	}
	all := s.report().Problems
	require.Len(t, all, maxAlarms)
	require.Equal(t, "loud", all[maxTenantAlarms-1].Tenant)
	require.NotEqual(t, "loud", all[maxTenantAlarms].Tenant)
	require.Contains(t, all[maxAlarms-1].Text, "omits at least 280 similar problems")
}

func TestFewComplaintsInASampleOfManyRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	s := healthyQueue()
	s.reputations = []store.Reputation{groupRates("acme", "spring", 200, 0, 3)}
	s.reputations[0].Sampled, s.reputations[0].RecentComplaints = true, 90
	require.Empty(t, s.report().Problems)
	s.reputations[0].RecentComplaints = 3
	require.Len(t, s.report().Problems, 1)
}

func TestAlarmNamesTheDefaultTenant(t *testing.T) {
	t.Parallel()
	s := healthyQueue()
	s.reputations = []store.Reputation{groupRates("", "spring", 250, 10, 0)}
	require.Equal(t, `SMS jobs of the default tenant in group "spring" have a bounce rate of 4.00%: 10 of 250 sent.`, s.report().Problems[0].Text)
}
