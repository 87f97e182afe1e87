CREATE FUNCTION {guard}.caller() RETURNS event_trigger LANGUAGE plpgsql AS $guard$
-- Millstream: notes the user and the search path for unlogged(), which runs with others.
BEGIN
    PERFORM pg_catalog.set_config('{guard}.caller', current_user::pg_catalog.text, true),
        pg_catalog.set_config('{guard}.schemas', pg_catalog.current_schemas(true)::pg_catalog.text, true);
END
$guard$;

CREATE FUNCTION {guard}.unlogged() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET client_min_messages = warning AS $guard$
-- Millstream: takes a table out of the publication before SET UNLOGGED, which PostgreSQL would refuse.
-- Only the text of the statement names the table this early. If the text leaves a doubt, nothing happens.
DECLARE
    script text;
    is_nested boolean;
    began text := extract(epoch FROM statement_timestamp());
    counted text[] := string_to_array(current_setting('{guard}.counted', true), ' ');
    earlier integer := 0;
    command text;
    parts text[];
    target regclass;
    target_name text;
BEGIN
    GET DIAGNOSTICS script = PG_CONTEXT;
    is_nested := script ~ '\n';
    script := CASE WHEN is_nested THEN substring(script FROM '^[^\n]*?\nSQL statement "(.*?)"\nPL/pgSQL function ')
        ELSE current_query() END;
    -- A script can have several ALTER TABLE, so they are counted. A rollback would undo the count, and a long
    -- script would be searched once for each.
    IF script IS NULL OR octet_length(script) > 65536 OR script !~* 'set\s+unlogged'
        OR script ~* '\m(rollback|abort)\M.*;.*\malter\M' OR (is_nested AND script ~ ';\s*\S') THEN
        RETURN;
    ELSIF NOT is_nested THEN
        earlier := CASE counted[1] WHEN began THEN counted[2] ELSE '0' END;
        PERFORM set_config('{guard}.counted', began || ' ' || earlier + 1, false);
    END IF;
    -- This removes comments and strings, and all text from a nested comment, a dollar quote or an escaped quote on.
    script := regexp_replace(script,
        $re$("[^"]*")|--[^\n\r]*|/\*(?:[^*]|\*+[^*/])*(?:\*+/|/\*.*)|'[^']*(?:'|\\'.*)|\$\w*\$.*$re$, '\1', 'g');
    SELECT piece[1] INTO command FROM regexp_matches(script, '(?:"[^"]*"|[^;"])+', 'g') piece
    WHERE piece[1] ~* '^\s*alter\s*table' OFFSET earlier LIMIT 1;
    IF command IS NULL OR regexp_replace(command, '"[^"]*"', '""', 'g') !~* '\mset\s+unlogged\M' THEN
        RETURN;
    END IF;
    parts := parse_ident(regexp_replace(command, '^\s*alter\s*table\s*(if\s+exists\M\s*)?(only\M)?', '', 'i'), false);
    SELECT c.oid INTO target
    FROM unnest(CASE cardinality(parts) WHEN 1 THEN current_setting('{guard}.schemas')::text[]
        ELSE ARRAY[parts[cardinality(parts) - 1]] END) WITH ORDINALITY searched (schema_name, place)
    JOIN pg_namespace n ON nspname = schema_name::name
    JOIN pg_class c ON relnamespace = n.oid AND relname = parts[cardinality(parts)]::name ORDER BY place LIMIT 1;
    PERFORM FROM pg_class c JOIN pg_publication_rel ON prrelid = c.oid JOIN pg_publication p ON p.oid = prpubid
    WHERE c.oid = target AND pubname = '{publication}' AND pg_has_role(session_user, relowner, 'MEMBER')
        AND pg_has_role(current_setting('{guard}.caller')::name, relowner, 'USAGE');
    IF FOUND THEN
        -- The statement needs this lock anyway. To take a weaker one first could end in a deadlock.
        target_name := target;
        EXECUTE format('LOCK TABLE ONLY %s', target_name);
        IF to_regclass(target_name) = target THEN
            EXECUTE format('ALTER PUBLICATION "{publication}" DROP TABLE ONLY %s', target_name);
            RAISE WARNING 'table % has left the publication {publication}, so Millstream stops capturing it', target_name;
        END IF;
    END IF;
EXCEPTION WHEN deadlock_detected OR lock_not_available THEN
    RAISE;
WHEN OTHERS THEN
    RAISE WARNING 'Millstream can''t update the publication {publication}: %', SQLERRM;
END
$guard$;

-- Triggers fire in the order of their names.
CREATE EVENT TRIGGER {guard}_caller ON ddl_command_start WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION {guard}.caller();
CREATE EVENT TRIGGER {guard}_unlogged ON ddl_command_start WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION {guard}.unlogged();

ALTER EVENT TRIGGER {guard}_caller ENABLE ALWAYS;
ALTER EVENT TRIGGER {guard}_unlogged ENABLE ALWAYS
