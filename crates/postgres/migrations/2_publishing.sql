-- Publishers share a topic's advisory lock. A change of its groups takes it alone, so that no message misses a group.
CREATE FUNCTION topic_locks() RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN 'topics'::regclass::oid::integer;
END $$;

CREATE FUNCTION open_topic(topic_name text) RETURNS SETOF topics LANGUAGE plpgsql AS $$
DECLARE
  topic_id integer := (SELECT id FROM topics WHERE name = topic_name);
BEGIN
  PERFORM pg_advisory_xact_lock_shared(topic_locks(), topic_id);
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    -- This fails if a group was created after the transaction's snapshot.
    PERFORM FROM topics WHERE id = topic_id FOR SHARE;
  END IF;
  RETURN QUERY SELECT * FROM topics WHERE id = topic_id;
END $$;

CREATE FUNCTION matches(filter text, subject text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
  SELECT bool_and(wanted IS NOT NULL AND token IS NOT NULL AND wanted IN ('*', '>', token) OR wanted IS NULL AND filter LIKE '%>')
  FROM unnest(string_to_array(filter, '.'), string_to_array(subject, '.')) AS pair (wanted, token)
$$;

-- Gives a new group the next 20,000 messages of its backlog. The caller holds the topic's lock alone.
CREATE FUNCTION copy_backlog(group_number integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  g groups := (SELECT groups FROM groups WHERE id = group_number);
  is_queue boolean := (SELECT is_queue FROM topics WHERE id = g.topic);
  last bigint := least(g.backlog_end, (SELECT seq FROM messages WHERE topic = g.topic AND seq > g.copied ORDER BY seq OFFSET 19999 LIMIT 1));
BEGIN
  INSERT INTO deliveries (group_id, seq, visible_at, key)
  SELECT g.id, seq, coalesce(due_at, published_at), CASE WHEN g.is_ordered THEN key END FROM messages
  WHERE topic = g.topic AND seq > g.copied AND seq <= last AND (only_group IS NULL OR is_queue)
    AND (g.filter = '>' OR matches(g.filter, subject));
  UPDATE groups SET copied = last WHERE id = g.id;
END $$;

-- Removes messages for retention, except those that another transaction is working on.
CREATE FUNCTION remove_messages(t topics, seqs bigint[], OUT count bigint, OUT bytes bigint) LANGUAGE plpgsql AS $$
DECLARE
  group_ids integer[] := ARRAY(SELECT id FROM groups WHERE topic = t.id);
BEGIN
  WITH lost AS (
    DELETE FROM deliveries WHERE ctid = ANY (ARRAY(
      SELECT ctid FROM deliveries WHERE group_id = ANY (group_ids) AND seq = ANY (seqs) FOR UPDATE SKIP LOCKED))
    RETURNING group_id)
  INSERT INTO drops SELECT group_id, count(*) FROM lost GROUP BY group_id;
  WITH removed AS (
    DELETE FROM messages WHERE ctid = ANY (ARRAY(
      SELECT m.ctid FROM messages m WHERE m.topic = t.id AND m.seq = ANY (seqs)
        AND NOT EXISTS (SELECT FROM deliveries d WHERE d.group_id = ANY (group_ids) AND d.seq = m.seq)
      FOR UPDATE SKIP LOCKED))
    RETURNING size)
  SELECT count(*), coalesce(sum(size), 0) INTO count, bytes FROM removed;
END $$;

-- Removes up to 10,000 messages that are older than `age_max`, and returns their number.
CREATE FUNCTION expire(t topics) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  cutoff bigint := now_us() - t.age_max;
  doomed bigint[] := '{}';
  m record;
BEGIN
  IF cutoff IS NULL OR NOT pg_try_advisory_xact_lock_shared(topic_locks(), t.id) THEN
    RETURN 0;
  END IF;
  FOR m IN SELECT seq, published_at FROM messages WHERE topic = t.id ORDER BY seq LIMIT 10000 LOOP
    EXIT WHEN m.published_at > cutoff;
    doomed := doomed || m.seq;
  END LOOP;
  RETURN CASE WHEN doomed = '{}' THEN 0 ELSE (SELECT count FROM remove_messages(t, doomed)) END;
END $$;

-- Removes the oldest messages until it has freed the wanted amounts, or a group needs the next one.
CREATE FUNCTION evict(t topics, wanted_count bigint, wanted_bytes bigint, OUT count bigint, OUT bytes bigint)
LANGUAGE plpgsql AS $$
DECLARE
  group_ids integer[] := ARRAY(SELECT id FROM groups WHERE topic = t.id AND NOT t.drops_oldest);
  after bigint := 0;
  doomed bigint[];
  doomed_bytes bigint;
  m record;
BEGIN
  SELECT 0, 0 INTO count, bytes;
  WHILE t.drops_oldest OR NOT t.is_queue LOOP
    SELECT '{}', 0 INTO doomed, doomed_bytes;
    FOR m IN SELECT seq, size FROM messages WHERE topic = t.id AND seq > after ORDER BY seq LOOP
      EXIT WHEN count + cardinality(doomed) >= wanted_count AND bytes + doomed_bytes >= wanted_bytes;
      EXIT WHEN EXISTS (SELECT FROM deliveries WHERE group_id = ANY (group_ids) AND seq = m.seq);
      doomed := doomed || m.seq;
      doomed_bytes := doomed_bytes + m.size;
      after := m.seq;
    END LOOP;
    EXIT WHEN doomed = '{}';
    SELECT evict.count + r.count, evict.bytes + r.bytes INTO count, bytes FROM remove_messages(t, doomed) r;
  END LOOP;
END $$;

-- Stores messages whose sequence number is above 0, with a delivery for each group that wants them.
CREATE FUNCTION store(t topics, seqs bigint[], sizes integer[], delays bigint[], subjects text[], ids bytea[], keys bytea[],
  headers bytea[], bodies bytea[], only_group integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  now bigint := now_us();
BEGIN
  INSERT INTO messages
  SELECT m.seq, now, now + m.delay, t.id, m.size, only_group, m.subject, m.id, m.key, m.headers, m.body
  FROM unnest(seqs, sizes, delays, subjects, ids, keys, headers, bodies) AS m (seq, size, delay, subject, id, key, headers, body)
  WHERE m.seq > 0;
  INSERT INTO deliveries (group_id, seq, visible_at, key)
  SELECT g.id, m.seq, now + coalesce(m.delay, 0), CASE WHEN g.is_ordered THEN m.key END
  FROM groups g, unnest(seqs, delays, subjects, keys) AS m (seq, delay, subject, key)
  WHERE g.topic = t.id AND g.id = coalesce(only_group, g.id) AND m.seq > 0 AND (g.filter = '>' OR matches(g.filter, m.subject));
END $$;

-- Returns for each message its sequence number, the negated number of its original, or 0 if the topic is full. Call
-- `open_topic` first.
--
-- A row that counted the topic's messages would make publishers wait for each other's commits. So they spend credit from a
-- sequence: one for each message or KiB. Only when that runs out are the messages counted, and the credit is set again.
CREATE FUNCTION publish(topic_id integer, sizes integer[], delays bigint[], subjects text[], ids bytea[], keys bytea[],
  headers bytea[], bodies bytea[], only_group integer, channel text) RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
  t topics := (SELECT topics FROM topics WHERE id = topic_id);
  numbers regclass := 'numbers_' || topic_id;
  credit regclass := 'credit_' || topic_id;
  cost integer := (SELECT greatest(count(*), sum(size) / 1024 + 1) FROM unnest(sizes) size);
  has_credit boolean := (SELECT min(nextval(credit)) FROM generate_series(1, cost)) >= 0;
  now bigint := now_us();
  seqs bigint[] := '{}';
  number bigint;
  used_count bigint;
  used_bytes bigint;
BEGIN
  IF NOT has_credit THEN
    PERFORM expire(t);
    SELECT count(*), coalesce(sum(size), 0) INTO used_count, used_bytes FROM messages WHERE topic = t.id;
  END IF;
  FOR i IN 1..cardinality(sizes) LOOP
    number := NULL;
    IF ids[i] IS NOT NULL AND only_group IS NULL THEN
      SELECT -seq INTO number FROM message_ids WHERE topic = t.id AND id = ids[i] AND expires_at > now;
    END IF;
    IF number IS NULL AND NOT has_credit AND (used_count >= t.messages_max OR used_bytes + sizes[i] > t.bytes_max) THEN
      -- A sixty-fourth more, so that the next publishes need not count again.
      SELECT used_count - e.count, used_bytes - e.bytes INTO used_count, used_bytes
      FROM evict(t, used_count + 1 - t.messages_max + t.messages_max / 64, used_bytes + sizes[i] - t.bytes_max + t.bytes_max / 64) e;
      -- Another transaction may be evicting the same messages, so a topic that drops them accepts this one regardless.
      number := CASE WHEN NOT t.drops_oldest AND (used_count >= t.messages_max OR used_bytes + sizes[i] > t.bytes_max) THEN 0 END;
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
    IF number > 0 AND NOT has_credit THEN
      -- At once, because the next message may have to evict it.
      PERFORM store(t, ARRAY[number], sizes[i:i], delays[i:i], subjects[i:i], ids[i:i], keys[i:i], headers[i:i], bodies[i:i], only_group);
      SELECT used_count + 1, used_bytes + sizes[i] INTO used_count, used_bytes;
    END IF;
  END LOOP;
  IF has_credit THEN
    PERFORM store(t, seqs, sizes, delays, subjects, ids, keys, headers, bodies, only_group);
  ELSE
    PERFORM setval(credit, greatest(least(t.messages_max - used_count, (t.bytes_max - used_bytes) / 1024), 0));
  END IF;
  PERFORM pg_notify(channel, topic_id::text) WHERE channel IS NOT NULL;
  RETURN seqs;
END $$;

-- Does a part of the periodic cleaning, and returns whether more is left.
CREATE FUNCTION clean() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  now bigint := now_us();
  forgotten bigint;
BEGIN
  IF NOT pg_try_advisory_xact_lock(topic_locks(), -1) THEN
    RETURN false;
  END IF;
  DELETE FROM message_ids WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM message_ids WHERE expires_at <= now ORDER BY expires_at LIMIT 10000 FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS forgotten = ROW_COUNT;
  WITH parts AS (
    DELETE FROM drops WHERE group_id IN (SELECT group_id FROM drops GROUP BY group_id HAVING count(*) > 1) RETURNING *)
  INSERT INTO drops SELECT group_id, sum(count) FROM parts GROUP BY group_id;
  RETURN greatest(forgotten, (SELECT max(expire(topics)) FROM topics WHERE age_max IS NOT NULL), number_some_commits()) >= 10000;
END $$;
