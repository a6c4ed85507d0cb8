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

-- The sum of a topic's changes that were deleted. Each message before `search_from` is in `passed_messages`.
CREATE TABLE usage_totals (
  round bigint NOT NULL,
  count bigint NOT NULL,
  bytes bigint NOT NULL,
  first_seq bigint,
  last_seq bigint,
  search_from bigint,
  topic integer NOT NULL,
  PRIMARY KEY (topic, round)
);

-- The messages at the start of a topic that were delayed or had been tried. A search for room reads only those that are due, since
-- the others cannot have been acknowledged. `due_at` is 0 without a delay. Only the periodic cleaning writes it.
CREATE TABLE passed_messages (due_at bigint NOT NULL, seq bigint NOT NULL, topic integer NOT NULL, PRIMARY KEY (topic, due_at, seq));

-- The topics whose messages from before this revision are not in their usage yet.
CREATE TABLE uncounted_topics (topic integer PRIMARY KEY);

-- The new end of a lease. Updating the delivery would fail its acknowledgement above READ COMMITTED.
CREATE TABLE extensions (seq bigint NOT NULL, lease bigint NOT NULL, ends_at bigint NOT NULL, group_id integer NOT NULL, PRIMARY KEY (group_id, seq));

-- The keys of deliveries that were removed, and whose successors have yet to be released.
CREATE TABLE freed_keys (seq bigint NOT NULL, group_id integer NOT NULL, key bytea NOT NULL, PRIMARY KEY (group_id, seq));

-- The ranges of numbers that unprocessed rows can have, in order. The last is open. Looking only there avoids the index entries of
-- processed rows. The kinds are 'arrivals', for commits without a position, and 'changes', for those of the usage.
CREATE TABLE gaps (round bigint NOT NULL, kind text NOT NULL, starts bigint[] NOT NULL, ends bigint[] NOT NULL, PRIMARY KEY (kind, round));
INSERT INTO gaps SELECT 1, kind, '{0}', '{9223372036854775807}' FROM unnest('{arrivals,changes}'::text[]) kind;

-- Once the `writers` have ended, no commit below `arrival` and no change below `change` can appear.
CREATE TABLE horizon (is_only boolean PRIMARY KEY DEFAULT true, writers text[] NOT NULL, arrival bigint NOT NULL, change bigint NOT NULL);
INSERT INTO horizon VALUES (true, '{}', 0, 0);

-- The server on which the shared sequences, and those of the topics up to `through`, are known to be ahead of the rows.
CREATE TABLE checked_server (
  is_only boolean PRIMARY KEY DEFAULT true,
  started_at timestamptz NOT NULL,
  schema_oid integer NOT NULL,
  through integer NOT NULL
);

CREATE FUNCTION latest_gaps(of_kind text) RETURNS gaps LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT g FROM gaps g WHERE kind = of_kind ORDER BY round DESC LIMIT 1);
END $$;

-- The number after the highest processed one.
CREATE FUNCTION open_gap(of_kind text) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT starts[cardinality(starts)] FROM latest_gaps(of_kind));
END $$;

-- Takes the `processed` numbers out of the gaps, and drops those that end by `closed`. The callers of one kind share a lock.
CREATE FUNCTION narrow_gaps(of_kind text, processed bigint[], closed bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  old gaps := (SELECT latest_gaps(of_kind));
BEGIN
  IF processed <> '{}' OR old.ends[1] <= closed THEN
    INSERT INTO gaps SELECT old.round + 1, of_kind, array_agg(first ORDER BY first), array_agg(after ORDER BY first)
    FROM unnest(
      ARRAY(SELECT unnest(old.starts) UNION ALL SELECT unnest(processed) + 1 ORDER BY 1),
      ARRAY(SELECT unnest(old.ends || processed) ORDER BY 1)) AS gap (first, after)
    WHERE first < after AND after > closed;
    DELETE FROM gaps WHERE kind = of_kind AND round = old.round;
  END IF;
END $$;
