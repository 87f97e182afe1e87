//! Regular expressions whose named groups are the fields.

use regex_lite::Regex;

use crate::value::Fields;

pub(crate) struct Patterns {
    all: Vec<Regex>,
    /// The names of the groups of all patterns.
    pub(crate) names: Vec<String>,
}

impl Patterns {
    pub(crate) fn new(patterns: &[String]) -> Result<Self, String> {
        let (mut all, mut names) = (Vec::new(), Vec::<String>::new());
        for (number, pattern) in (1..).zip(patterns) {
            let which =
                if patterns.len() > 1 { format!("`pattern` {number}") } else { "`pattern`".to_owned() };
            if pattern.contains("%{") && !pattern.contains("(?") {
                return Err(format!("{which} looks like Grok: write named groups, like (?<status>\\d+)"));
            }
            // A block of YAML ends with a line break, which no line has.
            let regex = Regex::new(pattern.trim_end_matches('\n'));
            let regex = regex.map_err(|error| format!("{which} is not a regular expression: {error}"))?;
            if regex.capture_names().flatten().next().is_none() {
                return Err(format!(
                    "{which} has no named group, so it makes no field: write one like (?<status>\\d+)"
                ));
            }
            for name in regex.capture_names().flatten() {
                if names.iter().all(|other| other != name) {
                    names.push(name.to_owned());
                }
            }
            all.push(regex);
        }
        if all.is_empty() {
            return Err("`pattern` is an empty list: write a regular expression with named groups".to_owned());
        }
        Ok(Self { all, names })
    }

    /// Returns the groups of the first pattern that matches. Those that it has not matched are null.
    pub(crate) fn parse<'a>(&'a self, line: &'a str) -> Option<Fields<'a>> {
        let groups = self.all.iter().find_map(|regex| regex.captures(line))?;
        let field = |name: &'a String| (name.as_str(), groups.name(name).map(|group| group.as_str()).into());
        Some(Fields(self.names.iter().map(field).collect()))
    }
}
