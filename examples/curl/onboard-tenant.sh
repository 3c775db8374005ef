#!/usr/bin/env bash
#
# A tenant's life over HTTP alone: the script creates its key, limits, sender and webhook endpoint, sends an email, receives
# a bounce, and purges the tenant. It prints each request, never a secret, and exits with status 1 at the first unexpected
# response. See docs/guides/tenants.md.
#
#     BACKEND_KEY=... REPORTS_TOKEN=... HOOK_URL=https://... examples/curl/onboard-tenant.sh https://notifyq.example.com
#
#     BACKEND_KEY    a key for all tenants with the scopes tenants and operate
#     REPORTS_TOKEN  the API's REPORTS_GENERIC_TOKEN, with which the script plays the vendor that reports the bounce
#     HOOK_URL       a URL that accepts the tenant's webhooks; a local one needs TENANT_WEBHOOK_ALLOW_CIDRS on the API and worker
#
# The API needs REPORT_EVENTS=true, and both it and a worker need ENCRYPTION_KEYS. The email goes to nobody@example.com, so use
# a test provider. Each run creates and purges a new tenant.

set -euo pipefail

base=${1:?pass the URL of the API}
: "${BACKEND_KEY:?}" "${REPORTS_TOKEN:?}" "${HOOK_URL:?}"
tenant=demo-$(date +%s)-$$
why='"reason": "onboarding example"'

# send KEY METHOD PATH [BODY] sets $status and $body. The key goes through standard input, which other users cannot see.
send() {
	local args=(-X "$2" "$base$3") response
	if [[ -n ${4:-} ]]; then
		args+=(-H 'Content-Type: application/json' -d "$4")
	fi
	response=$(curl -sS --max-time 30 -w '\n%{http_code}' -H @- "${args[@]}" <<<"Authorization: Bearer $1")
	status=${response##*$'\n'} body=${response%$'\n'*}
}

fail() {
	printf 'expected %s, but got %s %s\n' "$1" "$status" "$(sed 's/"secret":"[^"]*"/"secret":"..."/' <<<"$body")" >&2
	exit 1
}

# call STATUS KEY METHOD PATH [BODY] sends a request that must return STATUS.
call() {
	printf '  %s %s\n' "$3" "$4"
	send "${@:2}"
	[[ $status == "$1" ]] || fail "status $1"
}

# await PATTERN KEY PATH repeats a GET request for up to two minutes, until its status and body match PATTERN.
await() {
	printf '  GET %s until %s\n' "$3" "$1"
	local deadline=$((SECONDS + 120))
	until send "$2" GET "$3" && [[ "$status $body" =~ $1 ]]; do
		((SECONDS < deadline)) || fail "$1"
		sleep 0.2
	done
}

# member NAME prints the first string member with that name in the last response.
member() {
	[[ $body =~ \"$1\":\"([^\"]*)\" ]] || fail "the member $1"
	printf %s "${BASH_REMATCH[1]}"
}

# email KEY FROM prints a notification.
email() {
	printf '{"idempotencyKey": "%s", "recipient": "nobody@example.com", "channel": "EMAIL",
		"payload": {"from": "%s", "subject": "Welcome", "text": "Hello."}}' "$1" "$2"
}

echo "Onboard $tenant"
call 201 "$BACKEND_KEY" POST "/tenants/$tenant/keys" "{\"name\": \"$tenant-app\", \"scopes\": [\"schedule\", \"read\"], $why}"
tenant_key=$(member secret)
call 200 "$BACKEND_KEY" PUT "/tenants/$tenant/limits" "{\"quotas\": {\"EMAIL\": {\"daily\": 1000}}, \"backlog\": 10000, $why}"
call 200 "$BACKEND_KEY" PUT "/tenants/$tenant/senders" "{\"senders\": [\"acme.example\"], $why}"
call 201 "$BACKEND_KEY" POST "/webhook-endpoints?tenant=$tenant" \
	"{\"name\": \"bounces\", \"url\": \"$HOOK_URL\", \"events\": [\"notification.bounced\"], $why}"

echo "Send for the tenant, and follow the job with the tenant's own key"
call 201 "$BACKEND_KEY" POST "/notifications?tenant=$tenant" "$(email welcome hello@acme.example)"
job=$(member id)
await '"status":"SENT"' "$tenant_key" "/notifications/$job"

echo "Receive a bounce, and see it reach the tenant's webhook"
call 200 "$REPORTS_TOKEN" POST /reports/generic "{\"kind\": \"bounced\", \"jobId\": \"$job\", \"eventId\": \"$job\", \"code\": \"5.1.1\"}"
await '"bounced"' "$tenant_key" "/notifications/$job"
await '"state":"published"' "$BACKEND_KEY" "/webhook-endpoints/bounces/deliveries?tenant=$tenant"

echo "Purge the tenant"
call 202 "$BACKEND_KEY" POST "/tenants/$tenant/purge" "{$why}"
await '"state":"done"' "$BACKEND_KEY" "/tenants/$tenant/purge"
call 404 "$BACKEND_KEY" GET "/tenants/$tenant/senders"
await '^401' "$tenant_key" "/notifications/$job"

echo ok
