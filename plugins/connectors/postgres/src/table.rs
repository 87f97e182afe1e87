//! A table as the catalog describes it.

use std::collections::BTreeMap;

use postgres_client::{Connection, Failure, Form, Result, Row, Types, identifier, literal};

use crate::config::Config;
use crate::spellings::Comparison;
use crate::ties::Ties;

/// Changes whenever the table `c` is replaced, or its columns, indexes, triggers or foreign keys are altered.
const VERSION: &str = "pg_catalog.concat_ws(' ', c.oid, c.xmin, \
    ARRAY(SELECT xmin FROM pg_catalog.pg_attribute WHERE attrelid = c.oid), \
    ARRAY(SELECT xmin FROM pg_catalog.pg_index WHERE indrelid = c.oid), \
    ARRAY(SELECT xmin FROM pg_catalog.pg_trigger WHERE tgrelid = c.oid))";
/// Follows the type of the column `a` through domains and one array. Returns the OID and the modifier of the last type.
pub(crate) const BASE_TYPE: &str = "WITH RECURSIVE chain (base, modifier, is_item, level) AS ( \
      SELECT a.atttypid, a.atttypmod, false, 0 \
      UNION ALL SELECT CASE typbasetype WHEN 0 THEN typelem ELSE typbasetype END, GREATEST(modifier, typtypmod), \
        is_item OR typbasetype = 0, level + 1 \
      FROM chain JOIN pg_catalog.pg_type ON oid = base WHERE typbasetype <> 0 OR typcategory = 'A' AND NOT is_item) \
    SELECT base, modifier FROM chain ORDER BY level DESC LIMIT 1";

/// The type of a column, or of the items of its array, if their values need a conversion or a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Integer,
    /// `numeric` or `money`.
    Decimal {
        scale: Option<i32>,
    },
    Float {
        is_single: bool,
    },
    Date,
    /// `digits` are those after the seconds.
    Timestamp {
        has_zone: bool,
        digits: usize,
    },
    Time {
        has_zone: bool,
        digits: usize,
    },
    Interval {
        digits: usize,
    },
    Varchar {
        chars: usize,
    },
    Bits {
        is_varying: bool,
    },
    Other,
}

#[derive(Debug)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// The name for SQL.
    pub(crate) quoted: String,
    pub(crate) form: Form,
    pub(crate) class: Class,
    /// False if an INSERT without the column stores NULL.
    pub(crate) has_default: bool,
    /// True if an INSERT without the column fails.
    pub(crate) is_required: bool,
    pub(crate) is_generated: bool,
    /// True for GENERATED ALWAYS AS IDENTITY: an INSERT can set the column, and an UPDATE can't.
    pub(crate) is_fixed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The name for SQL.
    pub(crate) quoted: String,
    /// The state of the catalog that is described here.
    pub(crate) version: String,
    pub(crate) columns: Vec<Column>,
    pub(crate) places: BTreeMap<String, usize>,
    /// The indexes of the columns that identify a row. There may be none.
    pub(crate) key: Vec<usize>,
    /// True if ON CONFLICT can use a unique index on the key.
    pub(crate) has_key_index: bool,
    /// False for a view, and for a table with rules or row security.
    pub(crate) takes_copy: bool,
    /// True if a constraint is checked at the end of a statement, against other rows of the table. The result of a
    /// statement with many rows would then depend on where a batch ends.
    pub(crate) is_row_by_row: bool,
    pub(crate) ties: Ties,
    /// One for each column, if equal keys can have different spellings.
    pub(crate) comparisons: Vec<Comparison>,
}

impl Table {
    /// Reads the description of a table. Returns `None` if it does not exist.
    pub(crate) fn load(connection: &mut Connection, config: &Config, name: &str) -> Result<Option<Self>> {
        let quoted = config.qualified(name);
        let found = connection.query(&format!(
            "SELECT oid, relkind IN ('r', 'p') AND NOT relrowsecurity AND NOT relhasrules, \
               EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE conrelid = c.oid \
                 AND (confrelid = conrelid OR condeferrable AND contype IN ('p', 'u', 'x'))), \
               {VERSION} \
             FROM pg_catalog.pg_class c WHERE oid = pg_catalog.to_regclass({})",
            literal(&quoted)
        ))?;
        let Some(found) = found.first() else { return Ok(None) };
        let oid: u32 = found.number(0)?;
        let rows = connection.query(&format!(
            "SELECT attname, atttypid, base, modifier, \
               atthasdef OR attidentity <> '' OR typdefault IS NOT NULL, attnotnull OR typnotnull, \
               attgenerated <> '', attnum, attidentity = 'a' \
             FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = atttypid, \
               LATERAL ({BASE_TYPE}) resolved \
             WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
        ))?;
        let ties = Ties::load(connection, oid)?;
        let mut types = Types::default();
        let columns = rows.iter().map(|row| Column::new(row, types.form(connection, row.number(1)?)?));
        let mut table = Self {
            version: found.text(3).to_owned(),
            takes_copy: found.flag(1),
            is_row_by_row: found.flag(2),
            ties,
            ..Self::new(quoted, columns.collect::<Result<_>>()?)
        };
        let numbers: Vec<&str> = rows.iter().map(|row| row.text(7)).collect();
        table.find_key(connection, config, oid, &numbers)?;
        table.comparisons = Comparison::load(connection, oid, &table)?;
        Ok(Some(table))
    }

    /// Returns true if none of these tables was altered since it was read.
    pub(crate) fn are_current<'t>(
        connection: &mut Connection,
        tables: impl Iterator<Item = &'t Self>,
    ) -> Result<bool> {
        let (names, mut known): (Vec<_>, Vec<_>) = tables
            .map(|table| (format!("pg_catalog.to_regclass({})", literal(&table.quoted)), &*table.version))
            .unzip();
        if names.is_empty() {
            return Ok(true);
        }
        let rows = connection.query(&format!(
            "SELECT {VERSION} FROM pg_catalog.pg_class c WHERE oid IN ({})",
            names.join(", ")
        ))?;
        let mut found: Vec<&str> = rows.iter().map(|row| row.text(0)).collect();
        found.sort_unstable();
        known.sort_unstable();
        Ok(found == known)
    }

    pub(crate) fn new(quoted: String, columns: Vec<Column>) -> Self {
        let places = columns.iter().enumerate().map(|(at, column)| (column.name.clone(), at)).collect();
        Self { quoted, columns, places, ..Self::default() }
    }

    /// `numbers` has the catalog's number of each column.
    fn find_key(
        &mut self,
        connection: &mut Connection,
        config: &Config,
        oid: u32,
        numbers: &[&str],
    ) -> Result {
        let indexes = connection.query(&format!(
            "SELECT indisprimary, indnkeyatts, indkey FROM pg_catalog.pg_index \
             WHERE indrelid = {oid} AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL"
        ))?;
        let columns_of = |index: &Row| {
            let listed = index.text(2).split(' ').take(index.number(1).unwrap_or(0));
            let mut places: Vec<usize> =
                listed.filter_map(|number| numbers.iter().position(|found| *found == number)).collect();
            places.sort_unstable();
            places
        };
        let place = |name: &String| {
            let reason = format!("the table {} has no column {name:?}: check `key`", self.quoted);
            self.place(name, 0).ok_or_else(|| Failure::stop(reason))
        };
        let mut key = config.key.iter().map(place).collect::<Result<Vec<_>>>()?;
        key.sort_unstable();
        if key.is_empty() {
            key = indexes.iter().find(|index| index.flag(0)).map(columns_of).unwrap_or_default();
        }
        self.has_key_index = indexes.iter().any(|index| columns_of(index) == key);
        self.key = key;
        Ok(())
    }

    /// Returns the index of a field's column: the one with its name, or else with its name in lower case, as PostgreSQL
    /// stores a name without quotes. It is fastest if that is `likely`.
    #[inline]
    pub(crate) fn place(&self, field: &str, likely: usize) -> Option<usize> {
        match self.columns.get(likely) {
            Some(column) if is_equal(&column.name, field) => Some(likely),
            _ => self.places.get(field).or_else(|| self.places.get(&field.to_ascii_lowercase())).copied(),
        }
    }

    /// Returns the reason why rows can't be updated or deleted, if there is one.
    pub(crate) fn missing_key(&self) -> Option<String> {
        let table = &self.quoted;
        if self.key.is_empty() {
            return Some(format!(
                "the table {table} has no primary key, which updates and deletes need: add one, or set `key`"
            ));
        }
        (!self.has_key_index).then(|| {
            format!(
                "`key` is not unique in the table {table}: CREATE UNIQUE INDEX ON {table} ({})",
                self.names(&self.key)
            )
        })
    }

    /// Returns a list of columns for SQL.
    pub(crate) fn names(&self, places: &[usize]) -> String {
        places.iter().map(|place| &*self.columns[*place].quoted).collect::<Vec<_>>().join(", ")
    }
}

impl Column {
    fn new(row: &Row, form: Form) -> Result<Self> {
        let (name, has_default) = (row.text(0), row.flag(4));
        Ok(Self {
            name: name.to_owned(),
            quoted: identifier(name),
            form,
            class: Class::of(row.number(2)?, row.number(3)?),
            has_default,
            is_required: row.flag(5) && !has_default,
            is_generated: row.flag(6),
            is_fixed: row.flag(8),
        })
    }
}

impl Class {
    /// The modifier is -1 for a type without parameters. That of `numeric` and `varchar` counts a header of 4 bytes.
    pub(crate) fn of(oid: u32, modifier: i32) -> Self {
        let digits = (modifier & 0xffff).min(6) as usize;
        match oid {
            20 | 21 | 23 => Self::Integer,
            // The scale is a signed number of 11 bits.
            1700 => {
                Self::Decimal { scale: (modifier >= 4).then(|| (((modifier - 4) & 0x7ff) ^ 0x400) - 0x400) }
            }
            790 => Self::Decimal { scale: Some(2) },
            700 | 701 => Self::Float { is_single: oid == 700 },
            1082 => Self::Date,
            1114 | 1184 => Self::Timestamp { has_zone: oid == 1184, digits },
            1083 | 1266 => Self::Time { has_zone: oid == 1266, digits },
            1186 => Self::Interval { digits },
            1043 if modifier >= 4 => Self::Varchar { chars: modifier as usize - 4 },
            1560 | 1562 => Self::Bits { is_varying: oid == 1562 },
            _ => Self::Other,
        }
    }
}

/// Compares two names in words. In WebAssembly, `==` calls a loop over single bytes.
#[inline]
pub(crate) fn is_equal(one: &str, other: &str) -> bool {
    fn have_equal_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
        one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
    }

    let (one, other) = (one.as_bytes(), other.as_bytes());
    one.len() == other.len()
        && match one.len() {
            2..4 => have_equal_ends::<2>(one, other),
            4..8 => have_equal_ends::<4>(one, other),
            8..16 => have_equal_ends::<8>(one, other),
            16..24 => have_equal_ends::<8>(one, other) && have_equal_ends::<8>(&one[8..], &other[8..]),
            _ => one == other,
        }
}
