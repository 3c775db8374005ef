package settings

// A worker with USERS applies the requests of the SQL function notify_json. Their result must be that of POST /notices, so it reads
// some of the API's settings.

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
)

const payloadLimitSuffix = "_MAX_PAYLOAD_BYTES"

// readForNotices reports whether a worker applies one of the API's settings to requests.
func (s Settings) readForNotices(name string) bool {
	isJobDefault := slices.Contains([]string{"AMBIGUOUS_POLICY", "MAX_RETRIES", "RESTORE_EVENTS"}, name)
	return s.Users && (isJobDefault || strings.HasSuffix(name, payloadLimitSuffix))
}

// readOtherChannels reads the providers' names for the built-in channels that a worker leaves to others. It needs no credentials.
// A wrong value is only a warning, because the worker can deliver without it.
func (c *checker) readOtherChannels() []setting {
	s := c.settings
	if !s.Users || c.opts.Role != RoleWorker || c.opts.Channel != "" {
		return nil
	}

	var all []setting
	for _, channel := range builtInChannels {
		name := channelSetting(channel)
		if slices.Contains(s.Channels, channel) {
			continue
		}

		var own Own
		for _, row := range overrideRows(name, &own) {
			if (row.name != name && row.name != name+payloadLimitSuffix) || c.given[row.name] == "" {
				continue
			}

			all = append(all, row)
			if err := row.parse(c.given[row.name]); err != nil {
				c.warn(row.name + " is ignored because it " + err.Error())
			}
		}

		if own.Provider == "" && own.PayloadLimit == 0 {
			continue
		}
		if s.otherChannels == nil {
			s.otherChannels = map[notifyq.Channel]Own{}
		}
		s.otherChannels[channel] = own
	}
	return all
}

// ForValidation returns settings that also have the channels which a worker validates, but does not serve.
func (s Settings) ForValidation() Settings {
	if len(s.otherChannels) == 0 {
		return s
	}

	own := maps.Clone(s.otherChannels)
	maps.Copy(own, s.Own)
	s.Own = own

	s.Channels = slices.Clone(s.Channels)
	for _, channel := range builtInChannels {
		if s.otherChannels[channel].Provider != "" {
			s.Channels = append(s.Channels, channel)
		}
	}
	return s
}

// ComparedForNotices returns what a worker adds to Compared once it has taken a request. The library adds the defaults of jobs.
func (s Settings) ComparedForNotices() []notifyq.Setting {
	var all []notifyq.Setting
	for _, channel := range builtInChannels {
		if slices.Contains(s.Channels, channel) && len(s.FailoverOf(channel)) > 0 {
			continue // Compared has these
		}

		all = append(all, notifyq.Setting{Name: channelSetting(channel), Channel: channel, Value: s.otherChannels[channel].Provider})
		if channel == notifyq.ChannelEmail {
			all = append(all, notifyq.Setting{Name: "EMAIL_SENDERS", Channel: channel, Value: s.senderLists})
		}
		if channel == notifyq.ChannelSMS {
			all = append(all, notifyq.Setting{Name: "RECIPIENT_COUNTRY", Channel: channel, Value: s.RecipientCountry})
		}
	}

	limits := s.ForValidation().PayloadLimits()
	channels := slices.Sorted(slices.Values(slices.Concat(s.Channels, builtInChannels)))
	for _, channel := range slices.Compact(channels) {
		all = append(all, payloadLimitSetting(channel, limits[channel]))
	}
	return all
}

// comparedPayloadLimits returns only the limits that an API has set, because one API may accept more than another.
func (s Settings) comparedPayloadLimits() []notifyq.Setting {
	var all []notifyq.Setting
	limits := s.PayloadLimits()
	for _, channel := range slices.Sorted(maps.Keys(limits)) {
		all = append(all, payloadLimitSetting(channel, limits[channel]))
	}
	return all
}

func payloadLimitSetting(channel notifyq.Channel, limit int) notifyq.Setting {
	setting := notifyq.Setting{Name: channelSetting(channel) + payloadLimitSuffix, Channel: channel}
	if limit > 0 {
		setting.Value = strconv.Itoa(limit)
	}
	return setting
}
