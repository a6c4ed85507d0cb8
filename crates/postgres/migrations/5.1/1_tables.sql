-- A revision only adds to its version: processes that know an earlier one keep working. So functions keep their signatures, and
-- those that a running call may still need stay.
--
-- While a snapshot is open, as during a backup, each version of an updated row stays in the way of its readers. So the state that
-- changes often is replaced by a row with a higher key, and read from the end of its index.

CREATE TABLE quorate_revisions (revision integer PRIMARY KEY, applied_at timestamptz NOT NULL DEFAULT now());

-- Each statement's effect on a topic's messages. `first_seq` and `last_seq` are NULL for a removal.
CREATE TABLE usage_changes (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  count bigint NOT NULL,
  bytes bigint NOT NULL,
  first_seq bigint,
  last_seq bigint,
  topic integer NOT NULL
);
CREATE INDEX usage_changes_by_topic ON usage_changes (topic, id);

-- The sum of a topic's changes up to the ID `through`.
CREATE TABLE usage_totals (
  through bigint NOT NULL,
  count bigint NOT NULL,
  bytes bigint NOT NULL,
  first_seq bigint,
  last_seq bigint,
  topic integer NOT NULL,
  PRIMARY KEY (topic, through)
);

-- The topics whose messages from before this revision are not in their usage yet.
CREATE TABLE uncounted_topics (topic integer PRIMARY KEY);

-- The new end of a lease. Updating the delivery would fail its acknowledgement above READ COMMITTED.
CREATE TABLE extensions (seq bigint NOT NULL, lease bigint NOT NULL, ends_at bigint NOT NULL, group_id integer NOT NULL, PRIMARY KEY (group_id, seq));

-- The keys of deliveries that were removed above READ COMMITTED, whose successors have yet to be released.
CREATE TABLE freed_keys (seq bigint NOT NULL, group_id integer NOT NULL, key bytea NOT NULL, PRIMARY KEY (group_id, seq));

-- The ranges of arrival numbers in which a commit without a position can be, in order. The last is open.
CREATE TABLE arrival_gaps (id bigint PRIMARY KEY, starts bigint[] NOT NULL, ends bigint[] NOT NULL);
INSERT INTO arrival_gaps VALUES (1, '{0}', '{9223372036854775807}');

-- Once the `writers` have ended, no commit below `arrival` and no change up to `change` can appear. Changes up to `summed` are in the totals.
CREATE TABLE horizon (
  is_only boolean PRIMARY KEY DEFAULT true,
  writers text[] NOT NULL,
  arrival bigint NOT NULL,
  change bigint NOT NULL,
  summed bigint NOT NULL
);
INSERT INTO horizon VALUES (true, '{}', 0, 0, 0);

-- The server on which the shared sequences, and those of the topics up to `through`, are known to be ahead of the rows.
CREATE TABLE checked_server (
  is_only boolean PRIMARY KEY DEFAULT true,
  started_at timestamptz NOT NULL,
  schema_oid integer NOT NULL,
  through integer NOT NULL
);
