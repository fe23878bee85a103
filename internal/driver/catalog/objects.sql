-- Returns a row for each item of the argument whose stamp has changed: its number, the stamp, schema, name, flags,
-- the links for a use and for a change, and language and body of a function. See object.go.
--
-- It reads only tables of the catalog, through their indexes. Functions such as pg_get_viewdef would lock the
-- tables of the application (AcquireRewriteLocks in rewriteHandler.c).
WITH asked AS MATERIALIZED (
 SELECT f[1] AS n, f[2] AS kind, f[3] AS schema, f[4]::name AS name, f[5]::oid AS id, f[6] AS old
 FROM unnest(string_to_array($1::text, chr(1))) AS item, string_to_array(item, chr(2)) AS f
), path AS MATERIALIZED (
 SELECT ARRAY(SELECT (SELECT oid FROM pg_namespace WHERE nspname = name)
  FROM unnest(current_setting('helios.path')::name[]) WITH ORDINALITY AS p (name, place) ORDER BY place) AS spaces
), casts AS MATERIALIZED (
 -- The casts of the application that may do something. An immutable function in C (languages 12 and 13) does nothing.
 SELECT castsource, casttarget, castfunc FROM pg_cast k
 WHERE oid >= 16384 AND (SELECT prolang NOT IN (12, 13) OR provolatile <> 'i' FROM pg_proc p WHERE p.oid = castfunc)
), supports AS MATERIALIZED (
 -- Sorting and hashing call the functions of an operator class.
 SELECT amproclefttype, amproc::oid FROM pg_amproc a
 WHERE oid >= 16384 AND (SELECT prolang NOT IN (12, 13) FROM pg_proc p WHERE p.oid = amproc)
), modules AS MATERIALIZED (
 -- The code in C (language 13) that initdb has not installed, and the libraries that are loaded without a call. Only some roles may
 -- see the first two settings (GUC_SUPERUSER_ONLY in guc.c). See extensions.go.
 SELECT MODULE_LINK AS link
 FROM (SELECT DISTINCT probin, (SELECT refobjid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e' LIMIT 1) AS owner
  FROM pg_proc p WHERE oid >= 16384 AND prolang = 13) m, LATERAL (SELECT (SELECT extname FROM pg_extension WHERE oid = owner)) e
 UNION ALL
 SELECT ':preload ' || PRELOADED_FILE
 FROM unnest(string_to_array(concat_ws(',', CASE WHEN pg_has_role('pg_read_all_settings', 'USAGE') THEN
  concat_ws(',', current_setting('shared_preload_libraries'), current_setting('session_preload_libraries')) END,
  current_setting('local_preload_libraries')), ',')) AS library WHERE btrim(library, ' "') <> ''
), named AS MATERIALIZED (
 SELECT n, old, kind, name, kind LIKE '_*' AS anywhere,
  CASE WHEN schema = '' THEN spaces ELSE ARRAY(SELECT oid FROM pg_namespace WHERE nspname = schema::name) END AS spaces
 FROM asked, path WHERE id = 0
), names AS MATERIALIZED (
 SELECT n, old, coalesce(CASE
  -- A cast between built-in types belongs to no type of the application.
  WHEN kind LIKE 'O%' AND name = 'BUILT_IN_CASTS' THEN concat(
   (SELECT string_agg(':maycall ' || castfunc, '' ORDER BY castfunc) FROM casts WHERE castsource < 16384 AND casttarget < 16384),
   (SELECT string_agg(link, '' ORDER BY link) FROM modules),
   -- A tracker knows a catalog by the low number of its file, which VACUUM FULL replaces. Shared files have the database 0.
   (SELECT string_agg(concat(':file ', CASE WHEN relisshared THEN 0::oid ELSE (SELECT d.oid FROM pg_database d WHERE datname = current_database()) END,
     '/', pg_relation_filenode(oid)), '' ORDER BY oid) FROM pg_class WHERE oid < 16384 AND relkind = 'r' AND pg_relation_filenode(oid) >= 16384
    -- These are the tracker's sideCatalogs.
    AND oid NOT IN (1214, 2613, 2619, 2995, 3429)),
   (SELECT ':relid ' || c.oid FROM pg_extension, pg_class c WHERE extname = 'postgis' AND relname = 'spatial_ref_sys' AND relnamespace = extnamespace))
  -- All that the type of any column may call. Of the domains whose checks call the same functions, one is enough.
  WHEN kind LIKE 'O%' AND name = 'ANY_TYPE' THEN
   (SELECT CASE WHEN count(*) > MAX_VARIANTS THEN ':many true' ELSE string_agg(link, '' ORDER BY link) END FROM (
    SELECT ':maycall ' || castfunc FROM casts UNION SELECT ':maycall ' || amproc FROM supports UNION
    SELECT ':holds ' || min(contypid) FROM pg_constraint WHERE contypid >= 16384
    GROUP BY ARRAY(SELECT regexp_matches(conbin::text, 'funcid \d+', 'g'))) l (link))
  -- The first relation and the first type in the path hide the others. A table stands for its row type.
  WHEN kind = 'R' THEN concat(
   (SELECT ':relid ' || oid FROM pg_class WHERE relname = name AND relnamespace = ANY (spaces) AND relkind <> 'c'
    ORDER BY array_position(spaces, relnamespace) LIMIT 1),
   (SELECT CASE WHEN oid >= 16384 AND (typrelid = 0 OR (SELECT relkind = 'c' FROM pg_class c WHERE c.oid = typrelid)) THEN ':resulttype ' || oid END
    FROM pg_type WHERE typname = name AND typnamespace = ANY (spaces) ORDER BY array_position(spaces, typnamespace) LIMIT 1))
  WHEN kind = 'R*' THEN concat(
   (SELECT CASE WHEN count(*) <= MAX_VARIANTS THEN string_agg(':relid ' || oid, '' ORDER BY oid)
     WHEN count(*) FILTER (WHERE special) > MAX_VARIANTS THEN ':many true'
     ELSE concat(':many false', string_agg(':relid ' || oid, '' ORDER BY oid) FILTER (WHERE special)) END
    FROM (SELECT oid, relkind NOT IN ('r', 'm') OR relpersistence <> 'p' OR relrowsecurity OR relhassubclass AS special
     FROM pg_class WHERE relname = name AND relkind <> 'c' AND relpersistence <> 't') c),
   (SELECT CASE WHEN count(*) > MAX_VARIANTS THEN ':many true' ELSE string_agg(':resulttype ' || oid, '' ORDER BY oid) END
    FROM pg_type WHERE typname = name AND typrelid = 0),
   (SELECT CASE WHEN count(*) > MAX_VARIANTS THEN ':many false' ELSE string_agg(':holds ' || reltype, '' ORDER BY reltype) END
    FROM pg_class WHERE relname = name AND relkind = 'c'))
  -- The types of the arguments choose among functions and operators, so all count. Of the built-in ones, the most volatile is enough.
  -- The name of a domain in a call means a cast (func_get_detail in parse_func.c).
  WHEN kind LIKE 'F%' THEN concat(
   (SELECT CASE WHEN count(*) > MAX_VARIANTS THEN ':many true' ELSE string_agg(':resulttype ' || oid, '' ORDER BY oid) END
    FROM pg_type WHERE typname = name AND typtype = 'd' AND (anywhere OR typnamespace = ANY (spaces))),
   (SELECT CASE WHEN count(*) > MAX_VARIANTS THEN ':many true' ELSE string_agg(':funcid ' || oid, '' ORDER BY oid) END FROM (
    SELECT DISTINCT ON (CASE WHEN oid >= 16384 THEN oid END) oid FROM (
     (SELECT oid, provolatile FROM unnest(spaces) AS space, LATERAL (
       SELECT oid, provolatile FROM pg_proc WHERE proname = name AND pronamespace = space AND prokind <> 'p' OFFSET 0) p WHERE NOT anywhere)
     UNION ALL
     (SELECT oid, provolatile FROM pg_proc WHERE anywhere AND proname = name AND prokind <> 'p' LIMIT 2 * MAX_VARIANTS)) p
    ORDER BY CASE WHEN oid >= 16384 THEN oid END, provolatile DESC, oid) p))
  -- t.f calls a function with one argument if t has no such column (ParseFuncOrColumn in parse_func.c). For current_setting, see router/uses.go.
  WHEN kind LIKE 'A%' THEN
   (SELECT CASE WHEN count(*) > MAX_VARIANTS THEN ':many true' ELSE string_agg(':funcid ' || oid, '' ORDER BY oid) END FROM (
    SELECT oid FROM pg_proc WHERE proname = name AND oid::int8 >= 16384 AND prokind = 'f'
     AND (1 BETWEEN pronargs - pronargdefaults AND pronargs OR name = 'current_setting')
     AND (anywhere OR array_position(spaces, pronamespace) IS NOT NULL) LIMIT MAX_VARIANTS + 1) p)
  ELSE
   (SELECT CASE WHEN count(*) > MAX_VARIANTS THEN ':many true' ELSE string_agg(':funcid ' || code, '' ORDER BY code) END FROM (
    SELECT oprcode::oid AS code FROM pg_operator WHERE oprname = name AND oid::int8 >= 16384
     AND (anywhere OR array_position(spaces, oprnamespace) IS NOT NULL) LIMIT MAX_VARIANTS + 1) o)
  END, '') AS links
 FROM named
), relations AS MATERIALIZED (
 -- DDL replaces rows of the catalog, and so changes their xmin. VACUUM and ANALYZE change pg_class in place.
 SELECT n, old, c.*, crowded, children, hashtextextended(concat_ws(' ', c.xmin, row_type,
  ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = id AND attnum > 0),
  ARRAY(SELECT xmin FROM pg_attrdef WHERE adrelid = id),
  ARRAY(SELECT xmin FROM pg_constraint WHERE conrelid = id),
  ARRAY(SELECT xmin FROM pg_index WHERE indrelid = id AND (indexprs IS NOT NULL OR indpred IS NOT NULL)),
  ARRAY(SELECT xmin FROM pg_rewrite WHERE ev_class = id),
  ARRAY(SELECT xmin FROM pg_trigger WHERE tgrelid = id),
  ARRAY(SELECT xmin FROM pg_policy WHERE polrelid = id),
  ARRAY(SELECT inhparent FROM pg_inherits WHERE inhrelid = id),
  crowded, children), 0)::text AS stamp
 FROM asked, LATERAL (
  SELECT oid, xmin, relname, relnamespace, relfilenode, relam, relkind, relpersistence, relrowsecurity,
   (SELECT ':holds ' || t.oid FROM pg_type t WHERE t.oid = reltype AND (
    t.oid IN (SELECT castsource FROM casts UNION ALL SELECT casttarget FROM casts UNION ALL SELECT amproclefttype FROM supports)
    OR typarray IN (SELECT castsource FROM casts UNION ALL SELECT casttarget FROM casts))) AS row_type
  FROM pg_class WHERE oid = id OFFSET 0) c, LATERAL (
  SELECT relkind = 'p' AND EXISTS (WITH RECURSIVE below (member) AS (
    SELECT id UNION ALL SELECT inhrelid FROM below, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = member LIMIT MAX_PARTITIONS + 1) i)
   SELECT FROM below OFFSET MAX_PARTITIONS + 1) AS crowded OFFSET 0) p, LATERAL (
  -- Of very many partitions, only a foreign one matters to a read. A standby itself refuses an unlogged one.
  SELECT CASE WHEN crowded THEN (SELECT ':child ' || min(ftrelid) FROM pg_foreign_table WHERE id IN (SELECT relid FROM pg_partition_ancestors(ftrelid)))
   ELSE (SELECT string_agg(':child ' || inhrelid, '') FROM pg_inherits WHERE inhparent = id) END AS children OFFSET 0) k
 WHERE kind = 'r'
), types AS MATERIALIZED (
 SELECT n, old, t.* FROM asked, LATERAL (
  SELECT typname, coalesce(typdefaultbin::text, '') AS fallback, concat_ws(' ', ':resulttype', typbasetype, ':resulttype', typelem,
   (SELECT string_agg(':resulttype ' || atttypid, '') FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0),
   (SELECT string_agg(conbin::text, ' ') FROM pg_constraint WHERE contypid = id),
   -- A range depends on its subtype and its functions, and a multirange on its range (RangeCreate in pg_range.c).
   (SELECT string_agg(CASE refclassid WHEN 'pg_type'::regclass THEN ':resulttype ' WHEN 'pg_proc'::regclass THEN ':maycall ' END || refobjid, '')
    FROM pg_depend WHERE classid = 'pg_type'::regclass AND objid = id AND typtype IN ('r', 'm')),
   (SELECT string_agg(':maycall ' || amproc, '') FROM supports WHERE amproclefttype = id),
   -- A cast needs a value of its source type. So it belongs to its target only if the source is built in.
   (SELECT string_agg(':funcid ' || castfunc, '') FROM casts
    WHERE castsource IN (id, typarray) OR castsource < 16384 AND casttarget IN (id, typarray))) AS links
  FROM pg_type WHERE oid = id OFFSET 0) t
 WHERE kind = 't'
)
SELECT n, links, '', '', '', links, '', '', '' FROM names WHERE links <> old
UNION ALL
SELECT n, stamp, (SELECT nspname::text FROM pg_namespace s WHERE s.oid = relnamespace), relname::text,
 concat(relkind, CASE WHEN relpersistence <> 'p' THEN 'U' END, CASE WHEN crowded THEN 'M' END),
 left(concat_ws(' ', row_type,
  (SELECT string_agg(':holds ' || atttypid, '') FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND atttypid >= 16384),
  (SELECT string_agg(':parent ' || inhparent, '') FROM pg_inherits WHERE inhrelid = r.oid),
  children,
  -- The access method heap has the OID 2 (pg_am.dat).
  CASE WHEN relam = 2 THEN concat(':file ', (SELECT d.oid FROM pg_database d WHERE datname = current_database()), '/', relfilenode) END,
  (SELECT string_agg(ev_action::text, ' ') FROM pg_rewrite WHERE ev_class = r.oid AND ev_type = '1' AND relkind = 'v' AND r.oid >= 16384),
  (SELECT string_agg(polqual::text, ' ') FROM pg_policy WHERE polrelid = r.oid AND polcmd IN ('r', '*') AND relrowsecurity)), MAX_DEFINITION),
 left(concat_ws(' ',
  (SELECT string_agg(concat_ws(' ', ev_action::text, ev_qual::text), ' ') FROM pg_rewrite WHERE ev_class = r.oid AND ev_type <> '1'),
  (SELECT string_agg(concat_ws(' ', CASE WHEN polcmd NOT IN ('r', '*') THEN polqual::text END, polwithcheck::text), ' ')
   FROM pg_policy WHERE polrelid = r.oid AND relrowsecurity),
  (SELECT string_agg(adbin::text, ' ') FROM pg_attrdef WHERE adrelid = r.oid),
  (SELECT string_agg(conbin::text, ' ') FROM pg_constraint WHERE conrelid = r.oid),
  (SELECT string_agg(concat_ws(' ', indexprs::text, indpred::text), ' ') FROM pg_index WHERE indrelid = r.oid),
  (SELECT string_agg((SELECT partexprs::text FROM pg_partitioned_table WHERE partrelid = relid), ' ') FROM pg_partition_ancestors(r.oid)),
  (SELECT string_agg(':resulttype ' || atttypid, '') FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0),
  -- Internal triggers check constraints. Those for the actions of foreign keys write the other table (ri_triggers.c).
  (SELECT string_agg(CASE WHEN NOT tgisinternal OR tgfoid >= 16384 THEN concat(':fires ', tgfoid, '/', tgtype, ' ', tgqual::text)
    WHEN tgfoid::regproc::text ~ 'RI_FKey_cascade_del' THEN concat(':deletes ', tgconstrrelid, '/', tgtype)
    WHEN tgfoid::regproc::text ~ 'RI_FKey_(cascade_upd|setnull|setdefault)' THEN concat(':updates ', tgconstrrelid, '/', tgtype) END, ' ')
   FROM pg_trigger WHERE tgrelid = r.oid)), MAX_DEFINITION),
 '', ''
FROM relations r WHERE stamp <> old
UNION ALL
SELECT n, hashtextextended(links || fallback, 0)::text, '', typname::text, '', left(links, MAX_DEFINITION), left(fallback, MAX_DEFINITION), '', ''
FROM types WHERE hashtextextended(links || fallback, 0)::text <> old
UNION ALL
SELECT n, f.* FROM asked, LATERAL (
 SELECT p.xmin::text, (SELECT nspname::text FROM pg_namespace s WHERE s.oid = pronamespace), proname::text,
  concat(provolatile, CASE WHEN prosecdef OR proconfig::text ~* 'search_path|role|authorization' THEN 'P' END,
   CASE WHEN module IS NOT NULL THEN 'X' END,
   CASE WHEN id >= 16384 AND prolang = 12 AND prokind <> 'a' THEN
    (SELECT 'A' FROM pg_proc b WHERE b.oid < 16384 AND b.prosrc = p.prosrc HAVING bool_and(b.provolatile <> 'i')) END),
  -- The column prosqlbody exists from PostgreSQL 14 on.
  CASE WHEN id >= 16384 THEN left(concat_ws(' ', module, to_jsonb(p) ->> 'prosqlbody', proargdefaults::text,
   array_to_string(ARRAY[0, prorettype]::oid[] || coalesce(proallargtypes, proargtypes::oid[]), ':resulttype '),
   (SELECT array_to_string(ARRAY[0, aggtransfn, aggfinalfn, aggcombinefn, aggserialfn, aggdeserialfn, aggmtransfn, aggminvtransfn, aggmfinalfn]::oid[], ':opfuncid ')
    FROM pg_aggregate WHERE aggfnoid = id)), MAX_DEFINITION) ELSE '' END,
  '', CASE WHEN id < 16384 THEN 'internal' ELSE (SELECT lanname::text FROM pg_language l WHERE l.oid = prolang) END,
  CASE WHEN id >= 16384 AND prolang NOT IN (12, 13) THEN left(prosrc, MAX_DEFINITION) ELSE '' END
 FROM pg_proc p, LATERAL (SELECT (
  SELECT MODULE_LINK FROM pg_depend, pg_extension e WHERE classid = 'pg_proc'::regclass AND objid = id AND deptype = 'e' AND e.oid = refobjid LIMIT 1) AS module) m
 WHERE oid = id AND p.xmin::text <> old OFFSET 0) f
WHERE kind = 'f'
