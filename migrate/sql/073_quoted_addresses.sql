-- schedule_json accepts an address that needs quotes for its dots, such as "first..last"@example.jp.
---- step: create parse_recipient() ----
-- Mirrors address.Email and address.Bare for a cleaned recipient. address is the recipient without its display name.
create or replace function {{.Schema}}.parse_recipient(channel text, inout recipient text, out address text, out rule text)
    language plpgsql immutable set standard_conforming_strings = on
as $$
declare
    is_email constant boolean := channel = 'EMAIL' and strpos(recipient, '@') > 0;
    named text[];
    local_part text;
    domain_part text;
begin
    if is_email then
        recipient := rtrim(regexp_replace(recipient, '^mailto:', ''), ',;. ');
    end if;
    address := recipient;
    named := regexp_match(recipient, '^(.*)<([^<>]*)>$');
    if named[2] ~ '[^ ]@[^ ]' then
        named := array[regexp_replace(named[1], '[ \u00a0\u1680\u2000-\u200a\u202f\u205f\u3000]+$', ''), btrim(named[2])];
        if named[1] !~ '[^ ]@[^ ]' or named[1] = named[2] or named[1] ~ '^"([^"\\]|\\.)*"$' then
            address := named[2];
        end if;
    end if;
    if is_email then
        local_part := split_part(address, '@', 1);
        domain_part := split_part(address, '@', 2);
        rule := case
            when address like '%@%@%' then 'must be a single email address'
            when address ~ '[<> ]' then 'must be an email address, such as ann@example.com or Ann Lee <ann@example.com>'
            when octet_length(address) > 254 or octet_length(local_part) > 64
                then 'must have an address of at most 254 bytes, with at most 64 before the @'
            when '.' || local_part || '.' ~ '[]["(),:;\\]|[.][.]' and local_part !~ '^"(?=[.]|.*[.][."])[^]["(),:;\\]+"$'
                then 'has invalid characters before the @'
            when '.' || domain_part || '.' ~ '[!-,/:-@[-`{-~]|[-.][.]|[.]-|[^.]{64}' then 'must have a valid domain after the @'
        end;
    end if;
end $$;
---- step: mark parse_recipient() ----
-- This tells a schema-only dump from one of the previous version.
comment on function {{.Schema}}.parse_recipient(text, text) is 'changed in notifyq schema 73';

---- create above / drop below ----

comment on function {{.Schema}}.parse_recipient(text, text) is null;

-- Mirrors address.Email and address.Bare for a cleaned recipient. address is the recipient without its display name.
create or replace function {{.Schema}}.parse_recipient(channel text, inout recipient text, out address text, out rule text)
    language plpgsql immutable set standard_conforming_strings = on
as $$
declare
    is_email constant boolean := channel = 'EMAIL' and strpos(recipient, '@') > 0;
    named text[];
    local_part text;
    domain_part text;
begin
    if is_email then
        recipient := rtrim(regexp_replace(recipient, '^mailto:', ''), ',;. ');
    end if;
    address := recipient;
    named := regexp_match(recipient, '^(.*)<([^<>]*)>$');
    if named[2] ~ '[^ ]@[^ ]' then
        named := array[regexp_replace(named[1], '[ \u00a0\u1680\u2000-\u200a\u202f\u205f\u3000]+$', ''), btrim(named[2])];
        if named[1] !~ '[^ ]@[^ ]' or named[1] = named[2] or named[1] ~ '^"([^"\\]|\\.)*"$' then
            address := named[2];
        end if;
    end if;
    if is_email then
        local_part := split_part(address, '@', 1);
        domain_part := split_part(address, '@', 2);
        rule := case
            when address like '%@%@%' then 'must be a single email address'
            when address ~ '[<> ]' then 'must be an email address, such as ann@example.com or Ann Lee <ann@example.com>'
            when octet_length(address) > 254 or octet_length(local_part) > 64
                then 'must have an address of at most 254 bytes, with at most 64 before the @'
            when '.' || local_part || '.' ~ '[]["(),:;\\]|[.][.]' then 'has invalid characters before the @'
            when '.' || domain_part || '.' ~ '[!-,/:-@[-`{-~]|[-.][.]|[.]-|[^.]{64}' then 'must have a valid domain after the @'
        end;
    end if;
end $$;
