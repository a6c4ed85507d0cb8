-- The privileges for schema $1 that the role lacks. CREATE is needed only for a migration or a new topic, so it is listed if
-- the error $2 names the schema.
WITH own AS (SELECT oid, regexp_split_to_array($2, '\W') AS words FROM pg_namespace WHERE nspname = $1),
missing (privilege, object) AS (
  SELECT 'CREATE', format('DATABASE %I', current_database())
  WHERE NOT EXISTS (SELECT FROM own) AND NOT has_database_privilege(current_database(), 'CREATE')
  UNION ALL
  SELECT privilege, format('SCHEMA %I', $1) FROM own, unnest(ARRAY['USAGE', 'CREATE']) privilege
  WHERE NOT has_schema_privilege(own.oid, privilege) AND (privilege = 'USAGE' OR has_schema_privilege(own.oid, 'USAGE') AND $1 = ANY (words))
  UNION ALL
  SELECT privilege, format('%s %I.%I', CASE c.relkind WHEN 'r' THEN 'TABLE' ELSE 'SEQUENCE' END, $1, c.relname)
  FROM own, pg_class c, unnest(CASE c.relkind WHEN 'r' THEN ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE'] ELSE ARRAY['UPDATE'] END) privilege
  WHERE c.relnamespace = own.oid AND c.relname = ANY (words) AND CASE c.relkind
    WHEN 'r' THEN NOT has_table_privilege(c.oid, privilege) WHEN 'S' THEN NOT has_sequence_privilege(c.oid, privilege) END
  UNION ALL
  SELECT 'EXECUTE', format('FUNCTION %I.%I', $1, p.proname) FROM own, pg_proc p
  WHERE p.pronamespace = own.oid AND p.proname = ANY (words) AND NOT has_function_privilege(p.oid, 'EXECUTE'))
SELECT string_agg(privileges || ' ON ' || object, '; ')
FROM (SELECT string_agg(privilege, ', ') AS privileges, object FROM missing GROUP BY object) grouped
