-- The other transactions that may have taken an arrival number or a change's ID. A prepared one can change its name, so all have one.
CREATE FUNCTION writers() RETURNS text[] LANGUAGE plpgsql AS $$
BEGIN
  RETURN ARRAY(
    SELECT CASE WHEN pid IS NULL THEN 'prepared' ELSE virtualtransaction END FROM pg_locks
    WHERE relation IN ('commits'::regclass, 'usage_changes'::regclass) AND mode = 'RowExclusiveLock' AND pid IS DISTINCT FROM pg_backend_pid()
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database()));
END $$;

-- Sums the changes and closes the gaps that no open transaction can add to, and notes the next ones.
CREATE FUNCTION advance_horizon() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  h horizon := (SELECT horizon FROM horizon WHERE is_only);
  next_change bigint := coalesce((SELECT max(id) FROM usage_changes WHERE id > h.change), h.change);
  next_arrival bigint := (SELECT starts[cardinality(starts)] FROM latest_gaps());
  topic_id integer;
  others text[];
BEGIN
  IF next_change = h.summed AND (SELECT cardinality(starts) FROM latest_gaps()) = 1 THEN
    RETURN;
  END IF;
  others := writers();
  IF others && h.writers OR 'prepared' = ANY (others) THEN
    RETURN;
  END IF;
  FOR topic_id IN SELECT DISTINCT topic FROM usage_changes WHERE id > h.summed AND id <= h.change LOOP
    WITH u AS (SELECT * FROM usage(topic_id, h.change)),
    replaced AS (DELETE FROM usage_totals WHERE topic = topic_id AND through = (SELECT max(through) FROM usage_totals WHERE topic = topic_id))
    INSERT INTO usage_totals
    SELECT h.change, count, bytes, (SELECT min(seq) FROM messages WHERE topic = topic_id AND seq >= u.first_seq), last_seq, topic_id
    FROM u WHERE EXISTS (SELECT FROM topics WHERE id = topic_id);
  END LOOP;
  DELETE FROM usage_changes WHERE id > h.summed AND id <= h.change;
  UPDATE horizon SET writers = others, arrival = next_arrival, change = next_change, summed = h.change WHERE is_only;
  IF (SELECT ends[1] FROM latest_gaps()) <= h.arrival THEN
    PERFORM lock_numbering();
    IF number_some_commits() < 10000 THEN
      PERFORM replace_gaps(id, starts, ends, h.arrival) FROM latest_gaps();
    END IF;
  END IF;
END $$;

-- Does a part of the periodic cleaning, and returns whether more is left.
CREATE OR REPLACE FUNCTION clean() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  now bigint := now_us();
  forgotten bigint;
  expired bigint;
  is_copying boolean;
BEGIN
  IF NOT pg_try_advisory_xact_lock(topic_locks(), -1) THEN
    RETURN false;
  ELSIF check_server() THEN
    RETURN true;
  END IF;
  DELETE FROM message_ids WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM message_ids WHERE expires_at <= now ORDER BY expires_at LIMIT 10000 FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS forgotten = ROW_COUNT;
  WITH parts AS (
    DELETE FROM drops WHERE group_id IN (SELECT group_id FROM drops GROUP BY group_id HAVING count(*) > 1) RETURNING *)
  INSERT INTO drops SELECT group_id, sum(count) FROM parts GROUP BY group_id;
  DELETE FROM extensions WHERE ctid = ANY (ARRAY(SELECT ctid FROM extensions WHERE ends_at <= now FOR UPDATE SKIP LOCKED));
  DELETE FROM freed_keys WHERE group_id NOT IN (SELECT id FROM groups);
  -- An interrupted copy would hold retention up. A queue's must wait for the last acknowledgements in its deleted group.
  PERFORM copy_backlog(id) FROM (
    SELECT id FROM groups g WHERE copied < backlog_end AND NOT EXISTS (SELECT FROM deletions d JOIN topics t ON t.name = d.topic_name WHERE t.id = g.topic)
    LIMIT 1 FOR UPDATE SKIP LOCKED) unfinished;
  is_copying := FOUND;
  expired := (SELECT max(expire(topics)) FROM topics WHERE age_max IS NOT NULL);
  -- Appends wait for the lock that these two may take.
  PERFORM advance_horizon();
  RETURN greatest(forgotten, expired, number_some_commits()) >= 10000 OR is_copying;
END $$;

-- The functions get the settings of version 5 again. The new objects get the grants of older ones, for the roles of running processes.
DO $$
DECLARE
  own oid := quote_ident(current_schema())::regnamespace;
  statement text;
BEGIN
  FOR statement IN
    SELECT format('ALTER FUNCTION %s SET search_path FROM CURRENT SET enable_seqscan = off SET enable_bitmapscan = off '
      'SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan', p.oid::regprocedure)
    FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang WHERE p.pronamespace = own AND l.lanname = 'plpgsql'
    UNION ALL
    SELECT format('GRANT %s ON %s TO %s', privilege_type, object, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
    FROM (
      SELECT 'deletions, quorate_revisions, usage_changes, usage_totals, uncounted_topics, extensions, freed_keys, arrival_gaps, horizon, checked_server', relacl
      FROM pg_class WHERE oid IN ('messages'::regclass, 'commits'::regclass)
      UNION ALL
      SELECT format('ALL FUNCTIONS IN SCHEMA %I', current_schema()), proacl FROM pg_proc WHERE oid = 'clean()'::regprocedure
    ) AS granted (object, acl), aclexplode(acl)
  LOOP
    EXECUTE statement;
  END LOOP;
END $$;
