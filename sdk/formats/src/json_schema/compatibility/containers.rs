//! Compares arrays and objects.

use std::collections::BTreeSet;

use super::{Proof, Prover, Written, refuse, refuse_rule, undecided};
use crate::error::{ValueError, shortened};
use crate::json_schema::graph::{ANY, Count, Link, NOTHING, Rules, STRING};
use crate::json_schema::strings::Matcher;
use crate::limits::INCOMPATIBILITIES_MAX;

fn within(proof: Proof, step: impl Fn(ValueError) -> ValueError) -> Proof {
    proof.map_err(|reasons| reasons.into_iter().map(step).collect())
}

fn is_closed(rules: &Rules) -> bool {
    matches!(rules.other_properties, Some(Link(NOTHING))) && rules.pattern_properties.is_empty()
}

impl Prover<'_> {
    pub(super) fn prove_array(&mut self, written: &Written, read: &Rules) -> Proof {
        let own = self.rules(written);
        let count = written.count(self.writer, |rules| match rules.other_items {
            Some(Link(NOTHING)) => {
                Count { max: rules.item_count.max.min(rules.first_items.len()), ..rules.item_count }
            }
            _ => rules.item_count,
        });
        if let Some(limit) = read.item_count.broken_by(count) {
            return refuse_rule(&format!("{limit} items"));
        }
        if read.has_unique_items && count.max > 1 && !own.iter().any(|rules| rules.has_unique_items) {
            return refuse_rule("unique items");
        }
        // The position after the longest list of first items stands for all later ones.
        let last = own.iter().chain([&read]).map(|rules| rules.first_items.len()).max().unwrap_or(0);
        for index in (0..=last).take(count.max) {
            let proof = self.prove_part(
                own.iter().filter_map(|rules| rules.item(index)),
                read.item(index).unwrap_or(ANY),
            );
            within(proof, |reason| reason.in_item(index))?;
        }
        if let Some((link, limits)) = read.contains {
            let mut candidates = own.iter().filter_map(|rules| rules.contains);
            let implies = |(own, count): (Link, Count)| {
                limits.broken_by(count).is_none()
                    && (self.is_equal(own.0, link.0)
                        || (limits.max == usize::MAX && self.prove_part([own.0], link.0).is_ok()))
            };
            if !candidates.any(implies) {
                return undecided("contains");
            }
        }
        if read.unevaluated_items.is_some_and(|link| link.0 != ANY) {
            undecided("unevaluatedItems")
        } else {
            Ok(())
        }
    }

    pub(super) fn prove_object(&mut self, written: &Written, id: usize) -> Proof {
        let (own, read) = (self.rules(written), &self.reader.nodes[id].rules);
        let required: BTreeSet<_> = own.iter().flat_map(|rules| &rules.required).collect();
        let mut reasons = Vec::new();
        let names: BTreeSet<_> =
            own.iter().chain([&read]).flat_map(|rules| rules.properties.keys()).collect();
        for name in names {
            let proof = within(self.prove_property(&own, read, name), |reason| reason.in_field(name));
            reasons.extend(proof.err().into_iter().flatten());
            if reasons.len() >= INCOMPATIBILITIES_MAX {
                return Err(reasons);
            }
        }
        let has_default =
            |name| read.properties.get(name).is_some_and(|link| self.reader.nodes[link.0].has_default);
        for name in read.required.iter().filter(|name| !required.contains(name) && !has_default(*name)) {
            reasons.push(
                ValueError::new("it is required for the reader, but not for the writer").in_field(name),
            );
        }
        reasons.extend(self.prove_other_properties(&own, read).err().into_iter().flatten());
        if !reasons.is_empty() {
            return Err(reasons);
        }
        let count = written.count(self.writer, |rules| Count {
            min: rules.property_count.min.max(required.len()),
            max: rules.property_count.max.min(if is_closed(rules) {
                rules.properties.len()
            } else {
                usize::MAX
            }),
        });
        if let Some(limit) = read.property_count.broken_by(count) {
            return refuse_rule(&format!("{limit} properties"));
        }
        if let Some(link) = read.property_names {
            let names = own.iter().filter_map(|rules| rules.property_names).map(|link| link.0);
            let names = self.narrowed(&Written { types: STRING, ..Written::default() }, names);
            self.prove(&names, link.0).or_else(|_| undecided("propertyNames"))?;
        }
        self.prove_dependencies(written, read, &required)?;
        match read.unevaluated_properties {
            Some(link) if link.0 != ANY => undecided("unevaluatedProperties"),
            _ => Ok(()),
        }
    }

    /// Returns the nodes that apply to a property. A pattern that can't be evaluated counts only for the reader.
    fn applying(&mut self, rules: &Rules, name: &str, is_reader: bool) -> Vec<usize> {
        let mut ids: Vec<_> = rules.properties.get(name).map(|link| link.0).into_iter().collect();
        let mut is_declared = !ids.is_empty();
        for (pattern, link) in &rules.pattern_properties {
            let matches = self.spend(pattern.steps(name)).then(|| pattern.matches(name)).flatten();
            ids.extend(matches.unwrap_or(is_reader).then_some(link.0));
            is_declared |= matches.unwrap_or(!is_reader);
        }
        ids.extend(rules.other_properties.filter(|_| !is_declared).map(|link| link.0));
        ids
    }

    fn written_property(&mut self, own: &[&Rules], name: &str) -> Written {
        self.spend(own.len());
        let ids: Vec<_> = own.iter().flat_map(|rules| self.applying(rules, name, false)).collect();
        self.narrowed(&Written::default(), ids)
    }

    fn prove_property(&mut self, own: &[&Rules], read: &Rules, name: &str) -> Proof {
        let written = self.written_property(own, name);
        let proof = self.applying(read, name, true).into_iter().try_for_each(|id| self.prove(&written, id));
        if proof.is_err()
            && written.nodes.is_empty()
            && !own.iter().any(|rules| rules.properties.contains_key(name))
        {
            return refuse(
                "the reader declares it, but the writer's object is open, so it can have any value there: \
                 close objects with \"additionalProperties\": false",
            );
        }
        proof
    }

    /// Compares the properties that neither side declares by name.
    fn prove_other_properties(&mut self, own: &[&Rules], read: &Rules) -> Proof {
        let has = |rules: &Rules, pattern: &Matcher| {
            rules.pattern_properties.iter().any(|(own, _)| **own == *pattern)
        };
        let patterns = read.pattern_properties.iter().map(|(pattern, link)| (Some(&**pattern), *link));
        for (pattern, link) in patterns.chain(read.other_properties.map(|link| (None, link))) {
            // Each of the writer's nodes has some subschemas, of which at least one applies to such a property.
            let (mut certain, mut cases) = (Vec::new(), vec![ANY]);
            for rules in own {
                self.spend(1 + rules.pattern_properties.len() * (1 + read.pattern_properties.len()) / 8);
                let is_shared = pattern.is_some_and(|pattern| has(rules, pattern));
                let possible = rules.pattern_properties.iter().filter(|(own, _)| match pattern {
                    Some(pattern) => !is_shared || **own == *pattern,
                    None => !has(read, own),
                });
                let other = (!is_shared).then(|| rules.other_properties.unwrap_or(Link(ANY)));
                match possible.map(|(_, link)| *link).chain(other).map(|link| link.0).collect::<Vec<_>>() {
                    ids if ids.len() == 1 => certain.extend(ids),
                    ids => cases = ids,
                }
            }
            let proof = cases
                .into_iter()
                .try_for_each(|id| self.prove_part(certain.iter().copied().chain([id]), link.0));
            if proof.is_err() && pattern.is_none() && link.0 == NOTHING {
                return refuse(
                    "the reader's object is closed by additionalProperties, but the writer's is open",
                );
            }
            within(proof, |reason| reason.in_field("*"))?;
        }
        Ok(())
    }

    fn prove_dependencies(&mut self, written: &Written, read: &Rules, required: &BTreeSet<&String>) -> Proof {
        let own = self.rules(written);
        for pair @ (name, other) in &read.dependent_required {
            if self.written_property(&own, name).types != 0
                && !required.contains(other)
                && !own.iter().any(|rules| rules.dependent_required.contains(pair))
            {
                return refuse_rule(&format!("{} with {}", shortened(other), shortened(name)));
            }
        }
        for (name, link) in &read.dependent_schemas {
            if self.written_property(&own, name).types != 0 {
                let dependent =
                    own.iter().flat_map(|rules| &rules.dependent_schemas).filter(|(own, _)| own == name);
                let case = self.narrowed(written, dependent.map(|(_, link)| link.0));
                self.prove(&case, link.0)?;
            }
        }
        Ok(())
    }

    /// Returns true if one side requires a property that has no value which both sides accept.
    pub(super) fn is_other_object(&mut self, written: &Written, read: &Rules, depth: usize) -> bool {
        let own = self.rules(written);
        own.iter().chain([&read]).flat_map(|rules| &rules.required).any(|name| {
            let property = self.written_property(&own, name);
            let mut certain = read.properties.get(name).map(|link| link.0);
            if read.pattern_properties.is_empty() {
                certain = certain.or(read.other_properties.map(|link| link.0));
            }
            self.is_apart(&property, certain.unwrap_or(ANY), depth + 1)
        })
    }
}
