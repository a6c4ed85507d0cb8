-- Stores a commit without a position. Returns NULL, or the stream's version if that is not the expected one. Storing the
-- same commit again changes nothing and succeeds.
CREATE FUNCTION append(of_aggregate bytea, of_id bytea, expected bigint, new_version bigint, new_id bigint, new_body bytea)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  actual bigint;
BEGIN
  FOR attempt IN 1..2 LOOP
    actual := coalesce((SELECT version FROM commits WHERE aggregate = of_aggregate AND id = of_id ORDER BY expected_version DESC LIMIT 1), 0);
    EXIT WHEN actual <> expected;
    -- This waits for a transaction that has appended the same version.
    INSERT INTO commits (commit_id, expected_version, version, aggregate, id, body)
    VALUES (new_id, expected, new_version, of_aggregate, of_id, new_body) ON CONFLICT DO NOTHING;
    IF FOUND THEN
      RETURN NULL;
    END IF;
  END LOOP;
  PERFORM FROM commits WHERE aggregate = of_aggregate AND id = of_id AND expected_version = expected AND commit_id = new_id;
  RETURN CASE WHEN NOT FOUND THEN actual END;
END $$;

-- Gives positions to the commits that this transaction can see, one transaction at a time. A sequence would number them
-- before they commit, and a reader could then pass one that commits late.
CREATE FUNCTION number_some_commits() RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
  head bigint;
  numbered integer := 0;
  c record;
BEGIN
  IF (SELECT arrival FROM commits WHERE position IS NULL ORDER BY arrival LIMIT 1) IS NULL THEN
    RETURN 0;
  END IF;
  PERFORM pg_advisory_xact_lock('commits'::regclass::oid::integer, 0);
  head := coalesce((SELECT max(position) FROM commits), 0);
  FOR c IN SELECT arrival FROM commits WHERE position IS NULL ORDER BY arrival LIMIT 10000 LOOP
    numbered := numbered + 1;
    UPDATE commits SET position = head + numbered WHERE position IS NULL AND arrival = c.arrival;
  END LOOP;
  RETURN numbered;
END $$;

-- Numbers all of them. If they are too many for one transaction, it fails until `clean` has numbered enough.
CREATE FUNCTION number_commits() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF (SELECT arrival FROM commits WHERE position IS NULL ORDER BY arrival OFFSET 9999 LIMIT 1) IS NULL THEN
    IF number_some_commits() < 10000 THEN
      RETURN;
    END IF;
  END IF;
  RAISE 'many new commits are still being numbered' USING ERRCODE = 'serialization_failure';
END $$;

-- The functions find their tables whatever the caller's search path is. A queue's tables grow and shrink faster than their
-- statistics, so a plan that was made while one was empty must not scan it.
DO $$
DECLARE
  name regprocedure;
BEGIN
  FOR name IN
    SELECT p.oid FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
    WHERE p.pronamespace = quote_ident(current_schema())::regnamespace AND l.lanname = 'plpgsql'
  LOOP
    EXECUTE format('ALTER FUNCTION %s SET search_path FROM CURRENT SET enable_seqscan = off SET enable_bitmapscan = off '
      'SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan', name);
  END LOOP;
END $$;
