-- Health finds the deliveries that wait because a worker cannot decrypt or prepare their headers.

---- step: build webhook_deliveries_skipped ----
-- The texts are those of store.skippedSQL. The index is empty while the workers can build their requests.
create index concurrently if not exists webhook_deliveries_skipped on {{.Schema}}.webhook_deliveries (endpoint_id, created_at)
    where last_error in ('not_sent: no encryption key of the worker decrypts the signing secret',
                         'not_sent: the headers of the endpoint cannot be decrypted, and must be set again',
                         'not_sent: the sending application could not prepare the request, and will try again')
      and num_nonnulls(published_at, parked_at) = 0;

---- create above / drop below ----

drop index {{.Schema}}.webhook_deliveries_skipped;
