//! Finds the steps that give one registry the contents of another, and the clashes that forbid it.

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::gather::Gather as _;

use super::contents::{Contents, Place, Settings};
use crate::admin::registry::Version;

#[derive(Debug, PartialEq)]
pub(super) enum Step<'a> {
    Register(&'a Version),
    /// A soft delete.
    Delete(&'a Version),
    /// The settings of a subject, or the global ones.
    Configure(Option<&'a str>, Settings),
}

impl<'a> Step<'a> {
    pub(super) fn subject(&self) -> Option<&'a str> {
        match *self {
            Self::Register(version) | Self::Delete(version) => Some(&version.subject),
            Self::Configure(subject, _) => subject,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan<'a> {
    pub(super) steps: Vec<Step<'a>>,
    pub(super) clashes: Vec<String>,
    pub(super) remarks: Vec<String>,
}

fn place_of(version: &Version) -> Place {
    (version.subject.clone(), version.version)
}

fn references_of(version: &Version) -> impl Iterator<Item = Place> {
    version.definition.references.iter().map(|to| (to.subject.clone(), to.version))
}

impl<'a> Plan<'a> {
    /// `is_same` compares a version of theirs with one of ours that has its id, but another text.
    pub(super) fn new(
        theirs: &'a Contents,
        ours: &Contents,
        is_same: impl Fn(&Version, &Version) -> bool,
    ) -> Self {
        let mut plan = Self::default();
        plan.find_clashes(theirs, ours, is_same);
        let referenced: BTreeSet<Place> = theirs.versions.values().flat_map(references_of).gather();
        let mut last_deletes = Vec::new();
        for version in plan.in_order(theirs) {
            let place = place_of(version);
            if !ours.versions.contains_key(&place) {
                plan.steps.push(Step::Register(version));
            }
            match (theirs.soft_deleted.contains(&place), ours.soft_deleted.contains(&place)) {
                // A version can't be registered if one that it refers to is deleted.
                (true, false) if referenced.contains(&place) => last_deletes.push(Step::Delete(version)),
                // A later version may have the same schema, so this one goes first.
                (true, false) => plan.steps.push(Step::Delete(version)),
                (false, true) => {
                    plan.remarks
                        .push(format!("version {} of {} is deleted here, and stays so", place.1, place.0));
                }
                _ => {}
            }
        }
        plan.steps.extend(last_deletes.into_iter().rev());
        plan.configure(theirs, ours);
        if let Some(first) = theirs.in_contexts.first() {
            let count = theirs.in_contexts.len();
            plan.remarks.push(format!("left out {count} subject(s) of other contexts, such as {first}"));
        }
        for name in theirs.unsupported.difference(&ours.unsupported) {
            plan.remarks.push(format!("left out the setting {name}, which is not supported"));
        }
        plan
    }

    fn find_clashes(
        &mut self,
        theirs: &Contents,
        ours: &Contents,
        is_same: impl Fn(&Version, &Version) -> bool,
    ) {
        let by_id: BTreeMap<u32, &Version> =
            ours.versions.values().map(|version| (version.id, version)).gather();
        for (place, version) in &theirs.versions {
            let Version { subject, version: number, id, .. } = version;
            if let Some(other) = by_id.get(id)
                && other.definition != version.definition
                && !is_same(version, other)
            {
                self.clashes.push(format!(
                    "id {id} is version {number} of {subject} there, but another schema here: version {} of {}",
                    other.version, other.subject
                ));
            } else if let Some(other) = ours.versions.get(place).filter(|other| other.id != *id) {
                self.clashes
                    .push(format!("version {number} of {subject} has id {id} there, but {} here", other.id));
            }
        }
    }

    /// Returns the versions by subject and number, but each after those that it refers to.
    fn in_order(&mut self, theirs: &'a Contents) -> Vec<&'a Version> {
        let mut ordered = Vec::new();
        let mut entered = BTreeSet::new();
        let mut stack: Vec<(&Version, bool)> = theirs.versions.values().rev().map(|of| (of, false)).collect();
        while let Some((version, is_ready)) = stack.pop() {
            if is_ready {
                ordered.push(version);
            } else if entered.insert(place_of(version)) {
                stack.push((version, true));
                for place in references_of(version) {
                    match theirs.versions.get(&place) {
                        Some(referenced) => stack.push((referenced, false)),
                        None => self.clashes.push(format!(
                            "version {} of {} refers to version {} of {}, which that registry does not list",
                            version.version, version.subject, place.1, place.0
                        )),
                    }
                }
            }
        }
        ordered
    }

    /// The global settings are copied, unless they would also change subjects that only we have. Then each imported
    /// subject gets them as its own.
    fn configure(&mut self, theirs: &'a Contents, ours: &Contents) {
        let subjects = theirs.subjects();
        let mut global = &ours.global;
        if ours.subjects().is_subset(&subjects) && !global.has(&theirs.global) {
            self.steps.push(Step::Configure(None, theirs.global.clone()));
            global = &theirs.global;
        }
        let none = Settings::default();
        for subject in subjects {
            let own = theirs.settings.get(subject).unwrap_or(&none);
            let present = ours.settings.get(subject).unwrap_or(&none);
            let wanted = own.or(&theirs.global);
            if !present.has(own) || !present.or(global).has(&wanted) {
                self.steps.push(Step::Configure(Some(subject), wanted));
            }
        }
    }
}

impl Settings {
    fn or(&self, fallback: &Self) -> Self {
        Self {
            compatibility: self.compatibility.clone().or_else(|| fallback.compatibility.clone()),
            normalize: self.normalize.or(fallback.normalize),
            added: fallback.added.clone().into_iter().chain(self.added.clone()).gather(),
        }
    }

    /// Returns true if these settings have each value that `wanted` has.
    fn has(&self, wanted: &Self) -> bool {
        let wanted = wanted.or(self);
        wanted.compatibility == self.compatibility
            && wanted.added == self.added
            && wanted.normalize.unwrap_or(false) == self.normalize.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each row has a subject, a version, an id, a text, and the subject whose version 1 it refers to.
    fn contents(rows: &[(&str, i32, u32, &str, Option<&str>)], level: &str) -> Contents {
        let mut contents = Contents::default();
        contents.global.compatibility = Some(level.to_owned());
        for (subject, version, id, schema, to) in rows {
            let references = Vec::from_iter(to.map(|to| json!({"name": to, "subject": to, "version": 1})));
            let row = json!({"subject": subject, "version": version, "id": id, "schema": schema, "references": references});
            contents.versions.insert(((*subject).to_owned(), *version), serde_json::from_value(row).unwrap());
        }
        contents
    }

    fn steps(theirs: &Contents, ours: &Contents) -> String {
        let plan = Plan::new(theirs, ours, |_, _| false);
        assert_eq!(plan.clashes, [""; 0]);
        let step = |step: &Step<'_>| match step {
            Step::Register(of) => format!("+{}{}", of.subject, of.version),
            Step::Delete(of) => format!("-{}{}", of.subject, of.version),
            Step::Configure(subject, to) => {
                format!("{}={}", subject.unwrap_or("*"), to.compatibility.clone().unwrap())
            }
        };
        Vec::from_iter(plan.steps.iter().map(step)).join(" ")
    }

    #[test]
    fn references_come_first_and_are_deleted_last() {
        let rows = [
            ("a", 1, 3, "A", Some("b")),
            ("a", 2, 4, "A2", None),
            ("b", 1, 9, "B", Some("c")),
            ("c", 1, 7, "C", None),
        ];
        let mut theirs = contents(&rows, "FULL");
        theirs.soft_deleted.extend(["a", "b", "c"].map(|subject| (subject.to_owned(), 1)));
        assert_eq!(steps(&theirs, &contents(&[], "NONE")), "+c1 +b1 +a1 -a1 +a2 -b1 -c1 *=FULL");
        assert_eq!(steps(&theirs, &theirs), "");
    }

    #[test]
    fn subjects_that_only_we_have_keep_their_level() {
        let theirs = contents(&[("a", 1, 2, "A", None)], "NONE");
        assert_eq!(steps(&theirs, &contents(&[("own", 1, 1, "O", None)], "FULL")), "+a1 a=NONE");
    }

    #[test]
    fn ids_and_versions_that_are_taken_and_missing_references_clash() {
        let theirs = contents(
            &[("a", 1, 1, "A", None), ("b", 1, 2, "B", None), ("c", 1, 3, "C", Some("gone"))],
            "NONE",
        );
        let ours = contents(&[("x", 1, 1, "X", None), ("b", 1, 5, "B", None)], "NONE");
        let clashes = Plan::new(&theirs, &ours, |_, _| false).clashes;
        let expected =
            ["id 1 is version 1 of a there", "version 1 of b has id 2 there, but 5", "version 1 of c refers"];
        assert_eq!(clashes.len(), 3);
        assert!(clashes.iter().zip(expected).all(|(clash, start)| clash.starts_with(start)), "{clashes:?}");
    }
}
