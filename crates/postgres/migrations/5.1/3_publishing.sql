-- The credit that the messages which this transaction has removed are worth, in any topic.
CREATE FUNCTION uncommitted_room() RETURNS bigint LANGUAGE sql STABLE
AS $$ SELECT coalesce(nullif(current_setting('quorate.uncommitted_room', true), '')::bigint, 0) $$;

CREATE FUNCTION note_usage() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  sign integer := CASE tg_op WHEN 'INSERT' THEN 1 ELSE -1 END;
BEGIN
  IF tg_op = 'TRUNCATE' THEN
    INSERT INTO usage_changes (count, bytes, topic) SELECT -count, -bytes, id FROM topics, usage(id);
  ELSIF EXISTS (SELECT FROM changed) THEN
    PERFORM check_sequences(0);
    INSERT INTO usage_changes (count, bytes, first_seq, last_seq, topic)
    SELECT sign * count(*), sign * sum(size), min(seq) FILTER (WHERE sign > 0), max(seq) FILTER (WHERE sign > 0), topic FROM changed GROUP BY topic;
    IF sign < 0 THEN
      PERFORM set_config('quorate.uncommitted_room', (uncommitted_room() + greatest(count(*), sum(size) / 1024 + 1))::text, true) FROM changed;
    END IF;
  END IF;
  RETURN NULL;
END $$;

CREATE TRIGGER note_additions AFTER INSERT ON messages REFERENCING NEW TABLE AS changed EXECUTE FUNCTION note_usage();
CREATE TRIGGER note_removals AFTER DELETE ON messages REFERENCING OLD TABLE AS changed EXECUTE FUNCTION note_usage();
CREATE TRIGGER note_truncation AFTER TRUNCATE ON messages EXECUTE FUNCTION note_usage();
INSERT INTO uncounted_topics SELECT id FROM topics;
INSERT INTO usage_changes (count, bytes, first_seq, last_seq, topic)
SELECT 0, 0, 0, CASE WHEN has_sequence_privilege(numbers, 'SELECT, USAGE') THEN pg_sequence_last_value(numbers) END, id
FROM topics, to_regclass('numbers_' || id) numbers;

-- What a topic holds. No message is before `first_seq`, and none was ever after `last_seq`.
CREATE FUNCTION usage(topic_id integer, OUT count bigint, OUT bytes bigint, OUT first_seq bigint, OUT last_seq bigint, OUT search_from bigint)
LANGUAGE plpgsql STABLE AS $$
BEGIN
  SELECT coalesce(sum(u.count), 0), coalesce(sum(u.bytes), 0), min(u.first_seq), max(u.last_seq), min(u.search_from)
  INTO count, bytes, first_seq, last_seq, search_from
  FROM (
    (SELECT t.count, t.bytes, t.first_seq, t.last_seq, t.search_from FROM usage_totals t WHERE t.topic = topic_id ORDER BY t.round DESC LIMIT 1)
    UNION ALL
    SELECT c.count, c.bytes, c.first_seq, c.last_seq, c.first_seq FROM latest_gaps('changes') g, unnest(g.starts, g.ends) AS gap (first, after),
      LATERAL (SELECT * FROM usage_changes WHERE topic = topic_id AND id >= gap.first AND id < gap.after OFFSET 0) c
  ) u;
END $$;

-- Moves up to 10,000 changes into the totals, and returns their number. The caller holds the lock of `clean`.
CREATE FUNCTION sum_changes() RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
  g gaps := (SELECT latest_gaps('changes'));
  ids bigint[] := ARRAY(
    SELECT c.id FROM unnest(g.starts, g.ends) AS gap (first, after),
      LATERAL (SELECT id FROM usage_changes WHERE id >= gap.first AND id < gap.after ORDER BY id LIMIT 10000) c
    LIMIT 10000);
  total usage_totals;
  oldest bigint;
  c record;
BEGIN
  FOR c IN
    WITH summed AS (DELETE FROM usage_changes WHERE id = ANY (ids) RETURNING *)
    SELECT topic, sum(count) AS count, sum(bytes) AS bytes, min(first_seq) AS first_seq, max(last_seq) AS last_seq,
      bool_or(count <= 0) AS has_removals
    FROM summed GROUP BY topic
  LOOP
    DELETE FROM usage_totals WHERE topic = c.topic AND round = (SELECT round FROM usage_totals WHERE topic = c.topic ORDER BY round DESC LIMIT 1)
    RETURNING * INTO total;
    oldest := (SELECT min(seq) FROM messages WHERE topic = c.topic AND seq >= least(total.first_seq, c.first_seq));
    INSERT INTO usage_totals
    SELECT g.round, coalesce(total.count, 0) + c.count, coalesce(total.bytes, 0) + c.bytes, oldest, greatest(total.last_seq, c.last_seq),
      greatest(oldest, least(total.search_from, c.first_seq)), id
    FROM topics WHERE id = c.topic;
    PERFORM forget_removed(c.topic) WHERE c.has_removals;
  END LOOP;
  PERFORM narrow_gaps('changes', ids, 0);
  RETURN cardinality(ids);
END $$;

-- Adds one topic's older messages to its usage. Returns whether any topic is left.
CREATE FUNCTION count_topic() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  topic_id integer := (SELECT topic FROM uncounted_topics LIMIT 1 FOR UPDATE SKIP LOCKED);
  older record;
BEGIN
  IF topic_id IS NOT NULL THEN
    SELECT m.count - u.count AS count, m.bytes - u.bytes AS bytes, m.last_seq INTO older
    FROM (SELECT count(*), coalesce(sum(size), 0) AS bytes, max(seq) AS last_seq FROM messages WHERE topic = topic_id) m, usage(topic_id) u;
    PERFORM check_sequences(0);
    INSERT INTO usage_changes (count, bytes, last_seq, topic) VALUES (older.count, older.bytes, older.last_seq, topic_id);
    DELETE FROM uncounted_topics WHERE topic = topic_id;
  END IF;
  RETURN EXISTS (SELECT FROM uncounted_topics);
END $$;

-- Gives a new group the next 20,000 messages of its backlog.
CREATE OR REPLACE FUNCTION copy_backlog(group_number integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  g groups := (SELECT groups FROM groups WHERE id = group_number FOR UPDATE);
  is_queue boolean := (SELECT is_queue FROM topics WHERE id = g.topic);
  last bigint := least(g.backlog_end, (SELECT seq FROM messages WHERE topic = g.topic AND seq > g.copied ORDER BY seq OFFSET 19999 LIMIT 1));
BEGIN
  INSERT INTO deliveries (group_id, seq, visible_at, key)
  SELECT g.id, seq, coalesce(due_at, published_at), CASE WHEN g.is_ordered THEN key END FROM messages
  WHERE topic = g.topic AND seq > g.copied AND seq <= last AND (only_group IS NULL OR is_queue)
    AND (g.filter = '>' OR matches(g.filter, subject));
  UPDATE groups SET copied = last WHERE id = g.id;
END $$;

-- These two look each number up. For `seq = ANY (...)`, a plan that was made while the table was empty reads the whole topic or group.
CREATE FUNCTION message_rows(topic_id integer, seqs bigint[]) RETURNS tid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN ARRAY(SELECT (SELECT ctid FROM messages WHERE topic = topic_id AND seq = number) FROM unnest(seqs) number);
END $$;

CREATE FUNCTION delivery_rows(group_ids integer[], seqs bigint[]) RETURNS tid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN ARRAY(SELECT (SELECT ctid FROM deliveries WHERE group_id = id AND seq = number) FROM unnest(group_ids) id, unnest(seqs) number);
END $$;

-- Removes messages for retention, except those that another transaction is working on.
CREATE OR REPLACE FUNCTION remove_messages(t topics, seqs bigint[], OUT count bigint, OUT bytes bigint) LANGUAGE plpgsql AS $$
DECLARE
  group_ids integer[] := ARRAY(SELECT id FROM groups WHERE topic = t.id);
  freed record;
BEGIN
  PERFORM check_sequences(0);
  -- This stops the triggers of `deliveries`. One would pass all removed deliveries of a key for each of them.
  PERFORM set_config('quorate.in_retention', 'on', true);
  FOR freed IN
    WITH lost AS (
      DELETE FROM deliveries WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM deliveries WHERE ctid = ANY ((SELECT delivery_rows(group_ids, seqs))::tid[]) FOR UPDATE SKIP LOCKED))
      RETURNING group_id, seq, key),
    counted AS (INSERT INTO drops SELECT group_id, count(*) FROM lost GROUP BY group_id)
    SELECT group_id, min(seq) AS seq, key FROM lost WHERE key IS NOT NULL GROUP BY group_id, key
  LOOP
    PERFORM release_key(freed.group_id, freed.seq, freed.key);
  END LOOP;
  PERFORM set_config('quorate.in_retention', '', true);
  WITH removed AS (
    DELETE FROM messages WHERE ctid = ANY (ARRAY(
      SELECT m.ctid FROM messages m WHERE m.ctid = ANY ((SELECT message_rows(t.id, seqs))::tid[])
        AND NOT EXISTS (SELECT FROM deliveries d WHERE d.group_id = ANY (group_ids) AND d.seq = m.seq OFFSET 0)
      FOR UPDATE SKIP LOCKED))
    RETURNING size)
  SELECT count(*), coalesce(sum(size), 0) INTO count, bytes FROM removed;
END $$;

-- Retention stays behind the copy of a backlog, which therefore needs no lock on the topic.
CREATE FUNCTION last_removable(topic_id integer) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT coalesce(min(copied), 9223372036854775807) FROM groups WHERE topic = topic_id AND copied < backlog_end);
END $$;

CREATE OR REPLACE FUNCTION expire(t topics) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  cutoff bigint := now_us() - t.age_max;
  doomed bigint[] := '{}';
  first bigint;
  last bigint;
  m record;
BEGIN
  IF cutoff IS NULL OR NOT pg_try_advisory_xact_lock_shared(topic_locks(), t.id) THEN
    RETURN 0;
  END IF;
  SELECT first_seq, last_removable(t.id) INTO first, last FROM usage(t.id);
  -- The loop reads ahead, which can pass many deleted rows.
  IF (SELECT published_at FROM messages WHERE topic = t.id AND seq >= first ORDER BY seq LIMIT 1) > cutoff THEN
    RETURN 0;
  END IF;
  FOR m IN SELECT seq, published_at FROM messages WHERE topic = t.id AND seq BETWEEN first AND last ORDER BY seq LIMIT 10000 LOOP
    EXIT WHEN m.published_at > cutoff;
    doomed := doomed || m.seq;
  END LOOP;
  RETURN CASE WHEN doomed = '{}' THEN 0 ELSE (SELECT count FROM remove_messages(t, doomed)) END;
END $$;

-- Returns for each message its sequence number, the negated number of its original, or 0 if the topic is full.
--
-- It ends before a message for which the search for room is unfinished. The caller then passes the rest, with the returned `resume`.
-- If that is NULL, it always finishes.
--
-- Publishers spend credit from a sequence: one for each message or KiB. When that runs out, the topic's usage sets it again.
CREATE FUNCTION publish_some(topic_id integer, sizes integer[], delays bigint[], subjects text[], ids bytea[], keys bytea[],
  headers bytea[], bodies bytea[], only_group integer, channel text, INOUT resume bigint, OUT seqs bigint[])
LANGUAGE plpgsql AS $$
DECLARE
  -- Outside a transaction, the caller's own lock has ended.
  t topics := (SELECT opened FROM open_topic((SELECT name FROM topics WHERE id = topic_id)) opened);
  numbers regclass := 'numbers_' || topic_id;
  credit regclass := 'credit_' || topic_id;
  cost integer := (SELECT greatest(count(*), sum(size) / 1024 + 1) FROM unnest(sizes) size);
  has_credit boolean := (SELECT min(nextval(credit)) FROM generate_series(1, cost)) >= 0;
  now bigint := now_us();
  unstored integer := 1;
  number bigint;
  used_count bigint;
  used_bytes bigint;
  room bigint;
  oldest bigint;
  place bigint[] := '{0,0}';
  is_counted boolean;
  has_searched boolean := false;
  may_make_room boolean := true;
  -- Another transaction may be evicting the same messages, so a topic that drops them accepts new ones regardless.
  may_overshoot boolean := t.drops_oldest;
  must_resume boolean := false;
BEGIN
  seqs := '{}';
  PERFORM check_sequences(t.id);
  IF NOT has_credit THEN
    PERFORM expire(t);
    SELECT count, bytes, CASE WHEN t.drops_oldest THEN first_seq ELSE search_from END INTO used_count, used_bytes, oldest FROM usage(t.id);
    -- With one snapshot, the other's commit would fail this transaction.
    IF used_count >= 64000 AND (t.drops_oldest OR NOT t.is_queue) AND NOT has_one_snapshot()
      AND (used_count + cardinality(sizes) > t.messages_max OR used_bytes + (SELECT sum(size) FROM unnest(sizes) size) > t.bytes_max) THEN
      IF await_room(t.id) THEN
        SELECT count, bytes INTO used_count, used_bytes FROM usage(t.id);
      END IF;
    END IF;
    -- The transaction's snapshot may be older than the usage.
    is_counted := NOT EXISTS (SELECT FROM uncounted_topics WHERE topic = t.id) AND open_gap('changes') IS NOT NULL;
    IF NOT is_counted THEN
      SELECT count(*), coalesce(sum(size), 0), min(seq) INTO used_count, used_bytes, oldest FROM messages WHERE topic = t.id;
    END IF;
    -- One transaction at a time shrinks a topic that is far above a limit, since two may choose different messages. The others only make
    -- room for their own.
    IF (t.drops_oldest OR NOT t.is_queue) AND (used_count > t.messages_max + t.messages_max / 64 OR used_bytes > t.bytes_max + t.bytes_max / 64) THEN
      IF NOT pg_try_advisory_xact_lock(numbers::oid::integer, 0) THEN
        SELECT greatest(t.messages_max, used_count), greatest(t.bytes_max, used_bytes), true INTO t.messages_max, t.bytes_max, has_searched;
      END IF;
    END IF;
  END IF;
  FOR i IN 1..cardinality(sizes) LOOP
    number := NULL;
    IF ids[i] IS NOT NULL AND only_group IS NULL THEN
      SELECT -seq INTO number FROM message_ids WHERE topic = t.id AND id = ids[i] AND expires_at > now;
    END IF;
    IF number IS NULL AND may_make_room AND (used_count >= t.messages_max OR used_bytes + sizes[i] > t.bytes_max) THEN
      -- It may have to evict the earlier messages of this call.
      PERFORM store(t, seqs[unstored:], sizes[unstored:], delays[unstored:], subjects[unstored:], ids[unstored:], keys[unstored:],
        headers[unstored:], bodies[unstored:], only_group) WHERE unstored < i;
      unstored := i;
      -- A topic that is far above a lowered limit shrinks with each call, which may stop once it has freed as much as it adds.
      SELECT used_count - r.count, used_bytes - r.bytes, r.place, r.next, r.count > 0 AND NOT r.gave_up AND NOT r.is_paused,
        may_overshoot OR r.gave_up AND (r.bytes >= sizes[i] OR resume IS NULL), r.is_paused OR r.gave_up, true
      INTO used_count, used_bytes, place, oldest, may_make_room, may_overshoot, must_resume, has_searched
      FROM make_room(t, used_count + 1 - t.messages_max, used_bytes + sizes[i] - t.bytes_max,
        CASE WHEN is_counted THEN ARRAY[used_count, used_bytes] END, resume IS NOT NULL, place, greatest(oldest, resume)) r;
    END IF;
    IF number IS NULL AND NOT may_overshoot AND (used_count >= t.messages_max OR used_bytes + sizes[i] > t.bytes_max) THEN
      IF must_resume THEN
        resume := oldest;
        EXIT;
      END IF;
      number := 0;
    END IF;
    number := coalesce(number, nextval(numbers));
    IF number > 0 AND ids[i] IS NOT NULL AND only_group IS NULL THEN
      -- This waits for a transaction that has published the same ID.
      INSERT INTO message_ids AS known VALUES (number, now + t.dedup_window, t.id, ids[i])
      ON CONFLICT (topic, id) DO UPDATE SET seq = excluded.seq, expires_at = excluded.expires_at WHERE known.expires_at <= now;
      IF NOT FOUND THEN
        SELECT -seq INTO number FROM message_ids WHERE topic = t.id AND id = ids[i];
      END IF;
    END IF;
    seqs := seqs || number;
    IF number > 0 THEN
      used_count := used_count + 1;
      used_bytes := used_bytes + sizes[i];
      oldest := least(oldest, number);
    END IF;
  END LOOP;
  PERFORM store(t, seqs[unstored:], sizes[unstored:], delays[unstored:], subjects[unstored:], ids[unstored:], keys[unstored:],
    headers[unstored:], bodies[unstored:], only_group);
  IF NOT has_credit AND NOT has_searched THEN
    -- Others may have filled the topic while this call waited for an ID.
    IF is_counted THEN
      SELECT count, bytes INTO used_count, used_bytes FROM usage(t.id);
    END IF;
    -- A rollback would not take the credit back, so it covers no room whose removals have yet to commit.
    room := greatest(least(t.messages_max - used_count, (t.bytes_max - used_bytes) / 1024) - uncommitted_room(), 0);
    -- A transaction's single snapshot misses what others have published since it began.
    PERFORM setval(credit, CASE WHEN has_one_snapshot() THEN least(room / 1024, 100) ELSE room END)
    WHERE NOT has_one_snapshot() OR clock_timestamp() < transaction_timestamp() + interval '100 ms';
  END IF;
  PERFORM confirm() WHERE 0 > ANY (seqs);
  PERFORM pg_notify(channel, topic_id::text) WHERE channel IS NOT NULL AND 0 < ANY (seqs);
END $$;

-- For the processes of release 0.1.2, which expect a result for each message.
CREATE OR REPLACE FUNCTION publish(topic_id integer, sizes integer[], delays bigint[], subjects text[], ids bytea[], keys bytea[],
  headers bytea[], bodies bytea[], only_group integer, channel text) RETURNS bigint[] LANGUAGE plpgsql AS $$
BEGIN
  RETURN (SELECT seqs FROM publish_some(topic_id, sizes, delays, subjects, ids, keys, headers, bodies, only_group, channel, NULL));
END $$;
