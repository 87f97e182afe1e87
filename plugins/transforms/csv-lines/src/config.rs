//! The pipeline's `config:`.

use millstream_csv::SEPARATORS;
use millstream_sdk::ConfigSchema;
use serde::Deserialize;

/// The fields are described on the crate's page.
#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The fields of the output, in order. They are found by name in the file's header line. Default: all names of the
    /// header line.
    pub(crate) columns: Option<Vec<String>>,
    /// The columns that hold numbers. An empty field is null.
    #[serde(default)]
    pub(crate) numbers: Vec<String>,
    /// The character between fields. A comma, a semicolon, a tab and `|` are detected. Set it for a file without a
    /// header line whose values contain one of the others. Default: that of the file.
    pub(crate) separator: Option<char>,
    /// True if the file has a header line, whatever its names; false if all lines are rows. Default: the names decide.
    pub(crate) header: Option<bool>,
    /// The decimal point, `.` or `,`, of numbers that may have groups of three digits, like `1.234,50`.
    /// Default: numbers are like `1234.50`.
    pub(crate) decimal: Option<char>,
    /// `json` writes an object. `line` only checks the line, and passes it on unchanged. Default: `json`.
    #[serde(default)]
    pub(crate) output: Form,
    /// The column that becomes the record's key. Default: the key stays.
    pub(crate) key: Option<String>,
    /// The first route whose `column`, one of `numbers`, is at least `gte` sends the record to `to`, one of the stage's
    /// topics. Other records go to the stage's first topic.
    #[serde(default)]
    routes: Vec<Route>,
    /// The handling of a row with a label like `Total` or `Sum`, and otherwise only numbers. `auto` keeps it with a
    /// warning, unless a column outside `numbers` is empty, or the label is like `Subtotal` or `Total:`.
    /// Default: `reject`.
    #[serde(default)]
    pub(crate) totals: Totals,
}

/// Decides what happens to a row that sums up others.
#[derive(Clone, Copy, Debug, Default, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Totals {
    /// Keeps it with a warning if it can be data, and otherwise rejects it.
    Auto,
    #[default]
    Reject,
    Drop,
    Keep,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Form {
    #[default]
    Json,
    Line,
}

#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Route {
    column: String,
    pub(crate) gte: f64,
    pub(crate) to: String,
}

/// The columns by position, with their settings.
pub(crate) struct Table {
    pub(crate) names: Vec<String>,
    pub(crate) are_numbers: Vec<bool>,
    pub(crate) key: Option<usize>,
    /// Each route, with the place of its column.
    pub(crate) routes: Vec<(usize, Route)>,
}

impl Config {
    pub(crate) fn separator(&self) -> char {
        self.separator.unwrap_or(SEPARATORS[0])
    }

    /// Returns the table if the configuration names its columns. Otherwise the records name them.
    pub(crate) fn check(&self) -> Result<Option<Table>, String> {
        if let Some(separator @ ('"' | '\n' | '\r')) = self.separator {
            return Err(format!(
                "`separator` is {separator:?}: use a character like \",\", \";\" or \"\\t\""
            ));
        }
        if let Some(decimal) = self.decimal.filter(|decimal| !matches!(decimal, '.' | ',')) {
            return Err(format!("`decimal` is {decimal:?}: use \".\" or \",\""));
        }
        if self.header == Some(false) && self.columns.is_none() {
            return Err("`header: false` needs `columns`, which names the fields".to_owned());
        }
        if let Some(route) = self.routes.iter().find(|route| !self.numbers.contains(&route.column)) {
            return Err(format!("`routes` compares {:?}, which is not in `numbers`", route.column));
        }
        self.columns.as_ref().map(|columns| self.table(columns)).transpose()
    }

    pub(crate) fn table(&self, columns: &[String]) -> Result<Table, String> {
        if columns.is_empty() {
            return Err("`columns` is empty: name the fields of a line, in their order".to_owned());
        }
        let twice = columns.iter().enumerate().find(|(at, name)| columns[..*at].contains(name));
        if let Some((_, name)) = twice {
            return Err(format!("`columns` names {name:?} twice"));
        }
        let place = |of: &str, name: &str| {
            let place = columns.iter().position(|column| column == name);
            place.ok_or_else(|| format!("`{of}` names {name:?}, which is not in `columns`"))
        };
        for name in &self.numbers {
            place("numbers", name)?;
        }
        let key = self.key.as_ref().map(|name| place("key", name)).transpose()?;
        let route = |route: &Route| Ok((place("routes", &route.column)?, route.clone()));
        let routes = self.routes.iter().map(route).collect::<Result<_, String>>()?;
        let are_numbers = columns.iter().map(|name| self.numbers.contains(name)).collect();
        Ok(Table { names: columns.to_vec(), are_numbers, key, routes })
    }
}
