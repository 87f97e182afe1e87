-- This fails if the schema exists, so the function never lies in a schema of another user.
CREATE SCHEMA {guard};

CREATE FUNCTION {guard}.guard() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = 0 SET client_min_messages = warning AS $guard$
-- Millstream: takes a table out of the publication while PostgreSQL would refuse its UPDATEs and DELETEs.
DECLARE
    publication_oid oid;
    notes jsonb;
    note jsonb;
    target oid;
    entry oid;
    writes text;
BEGIN
    SELECT oid INTO publication_oid FROM pg_publication WHERE pubname = '{publication}';
    IF publication_oid IS NULL THEN
        DROP FUNCTION IF EXISTS {guard}.guard(), {guard}.caller(), {guard}.unlogged() CASCADE;
        DROP SCHEMA {guard};
        RETURN;
    END IF;
    notes := {notes};
    FOR target, entry IN
        WITH watched (relid, entry_oid) AS (
            SELECT prrelid, oid FROM pg_publication_rel WHERE prpubid = publication_oid UNION ALL
            SELECT oid, NULL FROM jsonb_each(notes) JOIN pg_class ON oid = key::oid
            WHERE value ->> 'removed_by' = pg_current_xact_id_if_assigned()::text AND relpersistence = 'p')
        SELECT * FROM watched WHERE (entry_oid IS NOT NULL) = (relid IN (SELECT root::oid FROM ({hazards}) hazards))
    LOOP
        -- The lock of this statement lets migrations take turns with the notes.
        COMMENT ON FUNCTION {guard}.guard() IS NULL;
        notes := {notes};
        -- A TRUNCATE resets the counters and makes a new file. A new file without writes is empty, or a rewrite.
        SELECT md5(array_agg((relid, changes, pg_relation_size(relid) = 0,
            CASE WHEN changes > 0 THEN pg_relation_filenode(relid) END) ORDER BY relid)::text) INTO writes
        FROM (SELECT relid::oid FROM pg_partition_tree(target) UNION SELECT target) family,
            LATERAL (SELECT pg_stat_get_xact_tuples_inserted(relid) + pg_stat_get_xact_tuples_updated(relid)
                + pg_stat_get_xact_tuples_deleted(relid) AS changes) counted
        WHERE current_setting('track_counts')::boolean;
        note := notes -> target::text;
        IF entry IS NOT NULL THEN
            EXECUTE format('ALTER PUBLICATION "{publication}" DROP TABLE ONLY %s', target::regclass);
            note := jsonb_build_object('removed_by', pg_current_xact_id(), 'writes', writes,
                'first', CASE note ->> 'current' WHEN entry::text THEN note ->> 'first' ELSE entry::text END);
            RAISE WARNING 'table % has no usable replica identity, and has left the publication {publication}',
                target::regclass
                USING HINT = 'Millstream goes on capturing it if this transaction restores the identity before it writes.';
        ELSIF note ->> 'writes' = writes THEN
            EXECUTE format('ALTER PUBLICATION "{publication}" ADD TABLE ONLY %s', target::regclass);
            SELECT jsonb_build_object('first', note -> 'first', 'current', oid) INTO note
            FROM pg_publication_rel WHERE prpubid = publication_oid AND prrelid = target;
        END IF;
        notes := notes || jsonb_build_object(target, note);
        EXECUTE format('COMMENT ON SCHEMA {guard} IS %L', notes);
    END LOOP;
-- A migration that PostgreSQL has chosen to end a deadlock must not commit with its table still published.
EXCEPTION WHEN deadlock_detected THEN
    RAISE;
WHEN OTHERS THEN
    RAISE WARNING 'Millstream can''t update the publication {publication}: %', SQLERRM
        USING HINT = 'If UPDATE fails, run: ALTER PUBLICATION "{publication}" DROP TABLE ...';
END
$guard$;

-- With CASCADE, a DROP can remove a column or the index of a key.
CREATE EVENT TRIGGER {guard} ON ddl_command_end WHEN TAG IN ('ALTER TABLE', 'ALTER TYPE', 'DROP INDEX', 'DROP TYPE',
    'DROP DOMAIN', 'DROP COLLATION', 'DROP EXTENSION', 'DROP SCHEMA', 'DROP PUBLICATION')
EXECUTE FUNCTION {guard}.guard();

ALTER EVENT TRIGGER {guard} ENABLE ALWAYS;
