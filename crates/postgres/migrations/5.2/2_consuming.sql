-- Does what is due in a group: removes old messages, releases keys, and dead-letters the messages that have had their last attempt.
CREATE OR REPLACE FUNCTION sweep(g groups) RETURNS void LANGUAGE plpgsql
SET search_path FROM CURRENT SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET max_parallel_workers_per_gather = 0
AS $$
DECLARE
  now bigint := now_us();
  room bigint;
  number bigint;
BEGIN
  PERFORM expire(topics) FROM topics WHERE id = g.topic AND age_max IS NOT NULL;
  PERFORM release_freed_keys(g.id);
  -- Any number of retries can be due, so this looks only at those that are next in line.
  FOR number IN
    SELECT (d).seq
    FROM (SELECT d FROM deliveries d WHERE group_id = g.id AND attempt > 0 AND visible_at <= now ORDER BY visible_at LIMIT 10000) due
    WHERE (d).attempt >= g.deliveries_max AND lease_end(d) <= now LIMIT 1000
  LOOP
    PERFORM FROM deliveries WHERE group_id = g.id AND seq = number AND attempt >= g.deliveries_max FOR UPDATE SKIP LOCKED;
    CONTINUE WHEN NOT FOUND;
    -- An extension may have committed before the lock was taken.
    CONTINUE WHEN (SELECT lease_end(d) FROM deliveries d WHERE group_id = g.id AND seq = number) > now;
    room := coalesce(room, dead_letter_room(g)) - 1;
    EXIT WHEN room < 0;
    PERFORM move_to_dead_letters(g, number);
  END LOOP;
END $$;

-- Leases up to `wanted` deliveries. It returns no row if the group is gone.
--
-- While any transaction is open, deleted rows stay in the indexes. So a consumer usually continues after the last new
-- delivery that it got. With NULL for that place, it also looks for retries, expired leases and late commits, and counts the
-- `room` under `pending_max`.
CREATE OR REPLACE FUNCTION lease(group_number integer, wanted bigint, after_time bigint, after_seq bigint)
RETURNS TABLE (seqs bigint[], timeout bigint, room bigint, last_time bigint, last_seq bigint, has_more boolean, took bigint)
LANGUAGE plpgsql
SET search_path FROM CURRENT SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET max_parallel_workers_per_gather = 0
AS $$
DECLARE
  g groups := (SELECT groups FROM groups WHERE id = group_number);
  start bigint := now_us();
  fresh bigint[];
BEGIN
  IF g.id IS NULL THEN
    RETURN;
  END IF;
  SELECT '{}', g.timeout, false INTO seqs, timeout, has_more;
  IF after_time IS NULL THEN
    PERFORM sweep(g);
    -- Only leases count. A delivery that waits for its retry has a reason, and the upper bound spares reading the later ones.
    room := greatest(0, g.pending_max
      - (SELECT count(*) FROM deliveries WHERE group_id = g.id AND attempt > 0 AND reason IS NULL
          AND visible_at > start AND visible_at <= (SELECT now_us() + g.timeout))
      - (SELECT count(*) FROM extensions e WHERE e.group_id = g.id AND e.ends_at > start
          AND (SELECT d.lease = e.lease AND d.visible_at <= start FROM deliveries d WHERE d.group_id = g.id AND d.seq = e.seq)));
    seqs := ARRAY(
      SELECT seq FROM deliveries d WHERE group_id = g.id AND attempt > 0 AND attempt < g.deliveries_max AND visible_at <= start
        AND (SELECT ends_at > start FROM extensions e WHERE e.group_id = d.group_id AND e.seq = d.seq AND e.lease = d.lease) IS NOT TRUE
      ORDER BY visible_at LIMIT least(wanted, room) FOR UPDATE SKIP LOCKED);
    -- An extension may have committed before the lock was taken.
    seqs := ARRAY(SELECT number FROM unnest(seqs) number WHERE (SELECT lease_end(d) FROM deliveries d WHERE group_id = g.id AND seq = number) <= start);
    SELECT greatest(least(wanted, room) - cardinality(seqs), 0), 0, 0 INTO wanted, after_time, after_seq;
  END IF;
  IF g.is_ordered THEN
    SELECT c.seqs, c.has_more INTO fresh, has_more FROM choose_by_key(g, wanted, after_time, after_seq) c;
  ELSE
    fresh := ARRAY(
      SELECT seq FROM deliveries WHERE group_id = g.id AND attempt = 0 AND visible_at <= start AND (visible_at, seq) > (after_time, after_seq)
      ORDER BY visible_at, seq LIMIT wanted FOR UPDATE SKIP LOCKED);
  END IF;
  SELECT visible_at, seq INTO last_time, last_seq FROM deliveries WHERE group_id = g.id AND seq = fresh[cardinality(fresh)];
  seqs := seqs || fresh;
  took := now_us() - start;
  RETURN NEXT;
END $$;
