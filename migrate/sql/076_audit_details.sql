-- An audit entry says what its action affected, and an action that takes several transactions is read as one entry.

---- step: add the details of operations ----
-- The rows of one action share a bulk_id. The log is append-only, so each transaction adds its own row.
alter table {{.Schema}}.operations add column if not exists details text;
alter table {{.Schema}}.operations add column if not exists redrive_id uuid;
alter table {{.Schema}}.operations add column if not exists bulk_id uuid;

---- step: build operations_bulk ----
create index concurrently if not exists operations_bulk on {{.Schema}}.operations (bulk_id, id) where bulk_id is not null;

---- step: create record_erasure() ----
-- The only way for the service's role to change the audit log. It replaces whole addresses in reasons with a fixed text, and
-- records every call. It ignores spellings that could be ordinary words. It returns null.
--
-- The pattern decides, and the terms only find its candidates. A number's blocks can start at any of its first four digits.
-- A word with other characters than ASCII is no term, because its case depends on the locale. Each update repeats the
-- predicate of its index.
create or replace function {{.Schema}}.record_erasure(spellings text[], of_tenant text, by_actor text, for_reason text, jobs integer)
    returns text
    language plpgsql security definer set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
    set enable_seqscan = off set enable_bitmapscan = on set jit = off
as $$
declare
    phone constant text := '^[+]?[0-9]{7,18}$';
    pattern text;
    terms tsquery;
    bulk constant uuid := nullif(current_setting('notifyq.bulk_id', true), ''); -- another argument would need new grants
begin
    spellings := array(select s from unnest(spellings[1:100]) s where length(s) between 5 and 255 and s ~ '[0-9@#:_]' and s !~ '\s');

    select string_agg(case
               when s ~ phone then -- with any separators
                   '(?<![0-9])[+]?' || array_to_string(string_to_array(ltrim(s, '+'), null), '[ ()./\u00a0\u202f\u2010-\u2015-]*') || '(?![0-9])'
               else
                   '(?<![[:alnum:]_])(?<![[:alnum:]][.+-])' || regexp_replace(s, '[][\\^$.|?*+(){}]', '\\\&', 'g') || '(?![[:alnum:]_@]|[.-][[:alnum:]])'
           end, '|')
      into pattern
      from unnest(spellings) s;

    select string_agg(t.all_of, '|')::tsquery
      into terms
      from unnest(spellings) s, ltrim(s, '+') digits, lateral (
               select string_agg((hashtext(substr(digits, i, 4)) & 1048575)::text, '&')
                 from generate_series(1, 4) start, generate_series(start, length(digits) - 3, 4) i
                where s ~ phone group by start
               union all
               select coalesce(string_agg((hashtext(word) & 1048575)::text, '&'), '0|!0') -- without terms, every reason is a candidate
                 from regexp_split_to_table(lower(s collate "C"), '[[:punct:]]+') word
                where word ~ '^[a-z0-9]+$' having s !~ phone) t (all_of);

    if pattern is not null then
        update {{.Schema}}.operations o set reason = regexp_replace(o.reason, pattern, '[erased]', 'gi')
         where o.reason ~ '[0-9@#:_]' and {{.Schema}}.reason_terms(o.reason) @@ terms
           and (of_tenant is null or o.tenant = of_tenant) and o.reason ~* pattern;

        update {{.Schema}}.redrives r
           set reason = regexp_replace(r.reason, pattern, '[erased]', 'gi'), changed_for = regexp_replace(r.changed_for, pattern, '[erased]', 'gi'),
               error_contains = regexp_replace(r.error_contains, pattern, '[erased]', 'gi')
         where {{.Schema}}.reason_terms(r.reason || ' ' || r.changed_for || ' ' || coalesce(r.error_contains, '')) @@ terms
           and (of_tenant is null or r.tenant = of_tenant) and (r.reason ~* pattern or r.changed_for ~* pattern or r.error_contains ~* pattern);

        update {{.Schema}}.notification_outcomes o set reason = regexp_replace(o.reason, pattern, '[erased]', 'gi')
         where o.status + 0 = 5 and o.reason ~ '[0-9@#:_]'
           and o.reason <> all ('{cancel_requested,category_limit,fallback_started,fallback_unused,group_cancelled,payload_erased}')
           and {{.Schema}}.reason_terms(o.reason) @@ terms
           and (of_tenant is null or o.tenant is not distinct from of_tenant) and o.reason ~* pattern;
    end if;

    insert into {{.Schema}}.operations (id, what, tenant, actor, reason, affected, bulk_id) overriding system value
    values (((extract(epoch from statement_timestamp()) * 1000000)::bigint << 11) + (pg_current_xact_id()::text::bigint & 2047),
            'erase', of_tenant, by_actor, coalesce(regexp_replace(for_reason, pattern, '[erased]', 'gi'), for_reason), jobs, bulk);
    return null;
end $$;

---- create above / drop below ----

create or replace function {{.Schema}}.record_erasure(spellings text[], of_tenant text, by_actor text, for_reason text, jobs integer)
    returns text
    language plpgsql security definer set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
    set enable_seqscan = off set enable_bitmapscan = on set jit = off
as $$
declare
    phone constant text := '^[+]?[0-9]{7,18}$';
    pattern text;
    terms tsquery;
begin
    spellings := array(select s from unnest(spellings[1:100]) s where length(s) between 5 and 255 and s ~ '[0-9@#:_]' and s !~ '\s');

    select string_agg(case
               when s ~ phone then -- with any separators
                   '(?<![0-9])[+]?' || array_to_string(string_to_array(ltrim(s, '+'), null), '[ ()./\u00a0\u202f\u2010-\u2015-]*') || '(?![0-9])'
               else
                   '(?<![[:alnum:]_])(?<![[:alnum:]][.+-])' || regexp_replace(s, '[][\\^$.|?*+(){}]', '\\\&', 'g') || '(?![[:alnum:]_@]|[.-][[:alnum:]])'
           end, '|')
      into pattern
      from unnest(spellings) s;

    select string_agg(t.all_of, '|')::tsquery
      into terms
      from unnest(spellings) s, ltrim(s, '+') digits, lateral (
               select string_agg((hashtext(substr(digits, i, 4)) & 1048575)::text, '&')
                 from generate_series(1, 4) start, generate_series(start, length(digits) - 3, 4) i
                where s ~ phone group by start
               union all
               select coalesce(string_agg((hashtext(word) & 1048575)::text, '&'), '0|!0') -- without terms, every reason is a candidate
                 from regexp_split_to_table(lower(s collate "C"), '[[:punct:]]+') word
                where word ~ '^[a-z0-9]+$' having s !~ phone) t (all_of);

    if pattern is not null then
        update {{.Schema}}.operations o set reason = regexp_replace(o.reason, pattern, '[erased]', 'gi')
         where o.reason ~ '[0-9@#:_]' and {{.Schema}}.reason_terms(o.reason) @@ terms
           and (of_tenant is null or o.tenant = of_tenant) and o.reason ~* pattern;

        update {{.Schema}}.redrives r
           set reason = regexp_replace(r.reason, pattern, '[erased]', 'gi'), changed_for = regexp_replace(r.changed_for, pattern, '[erased]', 'gi'),
               error_contains = regexp_replace(r.error_contains, pattern, '[erased]', 'gi')
         where {{.Schema}}.reason_terms(r.reason || ' ' || r.changed_for || ' ' || coalesce(r.error_contains, '')) @@ terms
           and (of_tenant is null or r.tenant = of_tenant) and (r.reason ~* pattern or r.changed_for ~* pattern or r.error_contains ~* pattern);

        update {{.Schema}}.notification_outcomes o set reason = regexp_replace(o.reason, pattern, '[erased]', 'gi')
         where o.status + 0 = 5 and o.reason ~ '[0-9@#:_]'
           and o.reason <> all ('{cancel_requested,category_limit,fallback_started,fallback_unused,group_cancelled,payload_erased}')
           and {{.Schema}}.reason_terms(o.reason) @@ terms
           and (of_tenant is null or o.tenant is not distinct from of_tenant) and o.reason ~* pattern;
    end if;

    insert into {{.Schema}}.operations (id, what, tenant, actor, reason, affected) overriding system value
    values (((extract(epoch from statement_timestamp()) * 1000000)::bigint << 11) + (pg_current_xact_id()::text::bigint & 2047),
            'erase', of_tenant, by_actor, coalesce(regexp_replace(for_reason, pattern, '[erased]', 'gi'), for_reason), jobs);
    return null;
end $$;
drop index {{.Schema}}.operations_bulk;
alter table {{.Schema}}.operations drop column bulk_id;
alter table {{.Schema}}.operations drop column redrive_id;
alter table {{.Schema}}.operations drop column details;
