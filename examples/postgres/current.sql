-- For DuckDB: the current rows, from the Parquet files with all changes.
SELECT id, email, balance, changed FROM changes
WHERE op <> 't' AND (lsn, step) >= ALL (SELECT (lsn, step) FROM changes WHERE op = 't')
QUALIFY row_number() OVER (PARTITION BY id ORDER BY lsn DESC, step DESC) = 1 AND op <> 'd'
ORDER BY id
