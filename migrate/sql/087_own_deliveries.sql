-- A customer's change of a URL finds the pending deliveries of notifyq's events without reading those of the application.

---- step: build webhook_deliveries_own ----
-- The topics are those of store.pendingOwnSQL. The application's events add no entries.
create index concurrently if not exists webhook_deliveries_own on {{.Schema}}.webhook_deliveries (endpoint_id, topic collate "C")
    where topic in ('notification.sent', 'notification.failed', 'notification.dead_lettered', 'notification.delivered',
                    'notification.bounced', 'notification.complained', 'notification.dropped', 'request.finished',
                    'suppression.added', 'suppression.removed')
      and num_nonnulls(published_at, parked_at) = 0;

---- create above / drop below ----

drop index {{.Schema}}.webhook_deliveries_own;
