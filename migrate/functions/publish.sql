-- Publishing
--
-- Invalid input raises an exception, because a trigger that ignored the result would commit its change without the event.


-- Writes an application event, as PublishTx does. internal/wire/eventheader explains the rules for headers, and
-- internal/store/publish.go explains seq. body is text, because a conversion to bytea would unescape the backslashes of JSON.
create or replace function {{.Schema}}.publish(
    topic text, body text default null, key text default null, headers jsonb default null, ordered boolean default null,
    tenant text default null, id uuid default null, binary_body bytea default null
) returns uuid
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
    set enable_seqscan = off set enable_bitmapscan = off
as $$
declare
    -- Variables would otherwise inherit the collation of the arguments, which may not support patterns.
    event_topic constant text collate "C" := coalesce(topic, '');
    event_key constant text collate "C" := coalesce(key, '');
    event_tenant constant text collate "C" := nullif(tenant collate "C", '');
    event_body constant bytea := coalesce(convert_to(body, 'UTF8'), binary_body, '');
    event_headers jsonb := nullif(headers, 'null');
    -- These two are as in check_job().
    controls constant text collate "C" := '[\u0001-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]';
    blank constant text collate "C" :=
        '^[\u0020\u00a0\u00ad\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2\u1680\u180e\u2000-\u200d\u202f\u205f-\u2064\u206a-\u206f'
        || '\u3000\ufeff\ufff9-\ufffb\U000110bd\U000110cd\U00013430-\U0001343f\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0001\U000e0020-\U000e007f]*$';
    reserved constant text[] collate "C" := '{
        notifyq-*, webhook-*, x-webhook-*, svix-*, user-agent,
        accept-encoding, authorization, connection, content-length, cookie, expect, forwarded, host, http2-settings,
        keep-alive, proxy, proxy-*, te, trailer, transfer-encoding, upgrade, x-forwarded-*, x-http-method*,
        x-method-override, x-original-url, x-real-ip, x-rewrite-url,
        nats-*, kv-operation,
        bcc, cc, x-acquired-count, x-death, x-deduplication-header, x-delay, x-delivery-count, x-first-death-*,
        x-last-death-*, x-mqtt-*, x-opt-*, x-received-from, x-shovelled*, x-stream-filter-value, x-stream-offset}';
    too_long constant text := 'headers: must have at most 8192 bytes of names and values in total';
    moment constant timestamptz := statement_timestamp();
    now_us constant bigint := extract(epoch from moment) * 1000000;
    event_id uuid := nullif(id, '00000000-0000-0000-0000-000000000000');
    due_at timestamptz := moment;
    event_order_key uuid;
    event_seq bigint;
    last_seq bigint;
    detail text;
begin
    detail := case
        when event_topic in ('notification.sent', 'notification.failed', 'notification.dead_lettered')
            then 'topic: must not be a topic reserved by notifyq'
        when octet_length(event_topic) > 255 then 'topic: must be at most 255 bytes'
        when event_topic ~ controls then 'topic: must not contain control characters'
        when event_topic ~ blank then 'topic: must not be empty or blank'
        when octet_length(event_key) > 255 then 'key: must be at most 255 bytes'
        when event_key ~ controls then 'key: must not contain control characters'
        when ordered and event_key = '' then 'key: must not be empty for an ordered event'
        when body is not null and binary_body is not null then 'binary_body: must not be combined with body'
        when octet_length(event_body) not between 1 and 1048576 then 'body: must be 1 byte to 1 MiB'
        when substr(event_id::text, 15, 1) = '8' then 'id: must not be a version 8 UUID, which is reserved for notifyq events'
        when octet_length(event_tenant) > 64 then 'tenant: must be at most 64 bytes'
        when event_tenant ~ controls then 'tenant: must not contain control characters'
        when jsonb_typeof(event_headers) <> 'object' or event_headers @? 'strict $.* ? (@.type() == "object" || @.type() == "array")'
            then 'headers: must be a JSON object whose values are strings, numbers, Booleans or null'
    end;

    -- A long number must not be converted to text. measure_json() explains the sum.
    if detail is null and event_headers is not null then
        select case when count(*) > 32 then 'headers: must have at most 32 entries'
                    when sum(scale(h.n) + 4 * ('x' || encode(substr(numeric_send(greatest(abs(h.n), 1)), 3, 2), 'hex'))::bit(16)::integer) > 8192
                        then too_long end
          into detail
          from (select case jsonb_typeof(j.value) when 'number' then j.value::numeric end as n
                  from jsonb_each(event_headers) j
                 where j.value <> 'null'
                   and not (j.key = 'traceparent' and j.value @? '$ ? (@ like_regex "^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$")')) h;
    end if;

    -- A trigger passes columns as they are, and one that is null must not abort its transaction.
    if detail is null and event_headers is not null then
        select jsonb_object_agg(h.key, h.value) into event_headers from jsonb_each_text(event_headers) h where h.value is not null;
    end if;

    if detail is null and event_headers is not null then
        select case when sum(octet_length(h.key) + octet_length(h.value)) > 8192 then too_long end into detail
          from jsonb_each_text(event_headers) h
         where not (h.key = 'traceparent' and h.value ~ '^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$');
    end if;

    if detail is null and event_headers is not null then
        select 'headers: ' || r.rule into detail
          from (select h.name, case
                    when h.name !~ '^[A-Za-z0-9_.-]+$' or octet_length(h.name) > 128
                        then 'must have names of 1 to 128 letters, digits, ''_'', ''.'' and ''-'''
                    when h.pattern is not null then 'must not have the reserved name ' || h.pattern
                    when h.value ~ '[^ -~]|^ | $' then 'must have values of printable ASCII without surrounding spaces'
                    when lower(h.name) = 'content-type' and octet_length(h.value) not between 1 and 255
                        then 'must have a Content-Type of 1 to 255 bytes, or none'
                    when row_number() over (partition by lower(h.name) order by h.name) > 1
                        then 'must not have names that differ only in case'
                    end as rule
                  from (select j.key collate "C" as name, j.value,
                               (select p from unnest(reserved) p
                                 where replace(lower(j.key collate "C"), '_', '-') like replace(p, '*', '%') limit 1) as pattern
                          from jsonb_each_text(event_headers) j) h) r
         where r.rule is not null
         order by r.name limit 1;
    end if;

    if starts_with(detail, 'body:') and body is null and binary_body is null then
        raise invalid_parameter_value using message = detail, hint = 'The body is null. An aggregate over no rows needs coalesce().';
    elsif detail is not null then
        raise invalid_parameter_value using message = detail;
    end if;

    event_id := coalesce(event_id, (lpad(to_hex(now_us / 1000), 12, '0') || to_hex(28672 + (now_us % 1000) * 4096 / 1000)
                                    || right(gen_random_uuid()::text, 17))::uuid);

    if ordered then
        due_at := 'infinity';
        event_order_key := encode(substr(sha256(
            convert_to(coalesce(event_tenant, ''), 'UTF8') || '\x00'::bytea || convert_to(event_key, 'UTF8')), 1, 16), 'hex');

        event_seq := (extract(epoch from clock_timestamp()) * 1000000)::bigint << 10;
        if current_setting('transaction_isolation') <> 'serializable' then
            select e.seq into last_seq from {{.Schema}}.outbox_events e
             where e.order_key = event_order_key and e.seq >= event_seq and e.published_at is null
             order by e.seq desc limit 1;
            event_seq := greatest(event_seq, last_seq + 1);
        end if;

        insert into {{.Schema}}.outbox_signals (created_at, event_id, order_key) values (moment, event_id, event_order_key);
    end if;

    insert into {{.Schema}}.outbox_events (id, topic, key, body, tenant, headers, order_key, seq, next_attempt_at)
    values (event_id, event_topic, event_key, event_body, event_tenant, event_headers, event_order_key, event_seq, due_at);
    return event_id;
end $$;
