#!/usr/bin/env bash
#
# A tour of the notifyq HTTP API with curl: scheduling, idempotency, listing, cancellation, validation errors, batches,
# metrics and health checks. The script prints each command and checks each response. It exits with status 1 at the
# first unexpected response.
#
# Start a development server in one terminal:
#
#     go run ./cmd/notifyq-api -dev
#
# Run the script in another:
#
#     examples/curl/walkthrough.sh                          # http://127.0.0.1:3000
#     examples/curl/walkthrough.sh http://127.0.0.1:3900    # a different address
#     API_KEY=... examples/curl/walkthrough.sh              # a key for all tenants with schedule, read and operate
#
# The script needs a worker that can deliver to ann@example.com, which -dev provides. It is safe to rerun, because
# each run uses new idempotency keys.

set -euo pipefail

base=${1:-http://127.0.0.1:3000}
run=walk-$(date +%s)-$$
key=()
if [[ -n ${API_KEY:-} ]]; then
	key=(-H "Authorization: Bearer $API_KEY")
fi

# call METHOD PATH [BODY] [HEADER] prints and sends a request, then prints the start of the response. It sets $status,
# $headers and $body.
call() {
	local method=$1 path=$2 data=${3:-} header=${4:-} response arg
	local args=("$base$path")
	if [[ $method != GET ]]; then
		args+=(-X "$method")
	fi
	if [[ -n $data ]]; then
		args+=(-H 'Content-Type: application/json' -d "$data")
	fi
	if [[ -n $header ]]; then
		args+=(-H "$header")
	fi
	printf '\n$ curl -sS'
	for arg in "${args[@]}"; do
		if [[ $arg =~ ^[A-Za-z0-9:/._-]+$ ]]; then
			printf ' %s' "$arg"
		else
			printf " '%s'" "$arg"
		fi
	done
	printf '\n'
	response=$(curl -sS -i --max-time 30 ${key[@]+"${key[@]}"} "${args[@]}" | sed 's/\r$//')
	# Use here-strings: with pipes, a reader that exits early would cause SIGPIPE and fail the script.
	headers=$(sed '/^$/q' <<<"$response")
	status=$(sed -n '1s/^HTTP\/[0-9.]* \([0-9]*\).*/\1/p' <<<"$headers")
	body=$(sed '1,/^$/d' <<<"$response")
	printf '%s %s\n' "$status" "${body:0:200}"
}

# want STATUS [PATTERN...] fails unless the last response has this status and its body matches every pattern.
want() {
	[[ $status == "$1" ]] || fail "the status should be $1"
	shift
	local pattern
	for pattern in "$@"; do
		grep -Eq -- "$pattern" <<<"$body" || fail "the body should match $pattern"
	done
}

# want_header PATTERN fails unless the last response has a matching header.
want_header() {
	grep -Eiq -- "^$1\$" <<<"$headers" || fail "there should be a header $1"
}

fail() {
	printf '\nnot ok: %s\n%s\n\n%s\n' "$1" "${headers:-}" "${body:-}" >&2
	exit 1
}

# member NAME prints a string member of the last JSON response.
member() {
	sed -n "1s/^[^[]*[{,]\"$1\":\"\([^\"]*\)\".*/\1/p" <<<"$body"
}

say() {
	printf '\n# %s\n' "$1"
}

say 'Schedule a notification. It is committed before the API responds.'
order='{"idempotencyKey":"'"$run"'","recipient":"ann@example.com","channel":"EMAIL","payload":{"subject":"Your order"}}'
call POST /notifications "$order"
want 201 '"status":"(PENDING|PROCESSING|SENT)"' '"priority":"NORMAL"' '"attemptCount":'
id=$(member id)
want_header "Location: /notifications/$id"

say 'Repeating the request, for example after a timeout, returns the same job.'
call POST /notifications "$order"
want 200 "\"id\":\"$id\""
want_header 'Idempotent-Replayed: true'

say 'Reusing the idempotency key for a different request is a conflict.'
call POST /notifications "${order/ann@/bob@}"
want 409 '"code":"idempotency_key_reused"'

say 'Poll the job until it is sent.'
for _ in {1..100}; do
	call GET "/notifications/$id"
	want 200 "\"id\":\"$id\""
	if [[ $(member status) == SENT ]]; then
		break
	fi
	sleep 0.2
done
want 200 '"status":"SENT"' '"attemptCount":1' '"sentAt":"[0-9-]+T[0-9:.]+Z"'

say 'List its attempts.'
call GET "/notifications/$id/attempts"
want 200 '"class":"sent"'

say 'List jobs by idempotency key and by recipient, newest first.'
call GET "/notifications?idempotencyKey=$run"
want 200 "\"items\":\[\{\"id\":\"$id\"" '"nextCursor":null'
call GET '/notifications?recipient=ann%40example.com&status=SENT&limit=1'
want 200 '"items":\[\{' '"status":"SENT"'

say 'Schedule a high-priority notification for tomorrow, then cancel it.'
call POST /notifications '{"idempotencyKey":"'"$run"'-later","recipient":"ann@example.com","channel":"SMS","payload":"Tomorrow","priority":"HIGH","delaySeconds":86400}'
want 201 '"status":"PENDING"' '"priority":"HIGH"' '"sentAt":null'
later=$(member id)
call DELETE "/notifications/$later?reason=changed+my+mind"
want 200 '"status":"CANCELLED"' '"reason":"changed my mind"'
call DELETE "/notifications/$later"
want 200 '"status":"CANCELLED"'

say 'A sent job cannot be cancelled or redriven.'
call DELETE "/notifications/$id"
want 409 '"code":"not_cancellable"' '"currentStatus":"SENT"'
call POST "/notifications/$id/retry"
want 409 '"code":"not_redrivable"'

say 'Validation errors name the field but never echo its value.'
call POST /notifications '{"idempotencyKey":"'"$run"'-wrong","recipient":"ann@example.com","channel":"PIGEON","payload":{},"delaySeconds":1.5}'
want 400 '"code":"invalid_request"' '"field":"delaySeconds"' '"requestId":"'
want_header 'Content-Type: application/problem\+json'
if grep -q PIGEON <<<"$body"; then
	fail 'the value should not be repeated'
fi
call POST /notifications '{"idempotencyKey":'
want 400 '"code":"invalid_json"'
call GET /notifications/not-a-uuid
want 400 '"field":"id"'
call GET /notifications/00000000-0000-7000-8000-000000000000
want 404 '"code":"not_found"'

say 'Schedule a batch. Valid items are stored, and results are returned in request order.'
call POST /notifications/batch '{"notifications":[{"idempotencyKey":"'"$run"'-b1","recipient":"ann@example.com","channel":"PUSH","payload":1},{"idempotencyKey":"'"$run"'-b2","recipient":"","channel":"PUSH","payload":2},'"$order"']}'
want 200 '"results":\[\{"id":"[^"]+","replayed":false\},\{"error":\{"code":"invalid_request"' "\{\"id\":\"$id\",\"replayed\":true\}"

say 'Redrive up to 10 dead letters.'
call POST /notifications/retry '{"limit":10,"reason":"the provider is back"}'
want 200 '"retried":[0-9]+' '"remaining":[0-9]+'

say 'Read the metrics and health checks.'
call GET /metrics '' 'Accept: application/json'
want 200 '"jobs":\{"pending":[0-9]+,' '"queueLagSeconds":' '"webhooks":\{'
call GET /metrics
want 200 '^# TYPE notifyq_'
for probe in /livez /readyz /health; do
	call GET "$probe"
	want 200 '"status":"(ok|ready|up|live)'
done

printf '\nok\n'
