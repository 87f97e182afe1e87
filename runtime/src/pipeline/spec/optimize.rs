//! The key `optimize`: switches for the rewrites that save work and change no result.

use super::super::fields::Fields;
use super::super::node::{Node, Value};
use super::super::problem::Problems;

/// The rewrites that a file allows. Only a planned pipeline gets them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Optimize {
    /// A shuffle carries only the fields that are read.
    pub narrow: bool,
    /// Records are added up before a shuffle.
    pub combine: bool,
    /// A stage without state commits with the stage before it.
    pub fuse: bool,
    /// True if the file has the key, which release 0.3 refuses.
    pub is_stated: bool,
}

impl Optimize {
    pub(super) fn read(node: Option<&Node>, problems: &mut Problems) -> Self {
        let is_stated = node.is_some();
        let all = |is_on| Self { narrow: is_on, combine: is_on, fuse: is_on, is_stated };
        let Some(node) = node else { return all(true) };
        if let Value::Bool(is_on) = node.value {
            return all(is_on);
        }
        let Some(mut fields) = Fields::of(node, "\"optimize\"", problems) else { return all(true) };
        let [narrow, combine, fuse] = ["narrow", "combine", "fuse"].map(|key| {
            match fields.take(key).map(|node| (&node.value, node.place)) {
                None => true,
                Some((Value::Bool(is_on), _)) => *is_on,
                Some((_, place)) => {
                    problems.error(place, format!("{key:?} of \"optimize\" is neither true nor false"), None);
                    true
                }
            }
        });
        fields.finish(problems);
        Self { narrow, combine, fuse, is_stated }
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    #[test]
    fn each_rewrite_is_on_unless_the_file_turns_it_off() {
        for (line, expected) in [
            ("", Some([true; 3])),
            ("optimize: false", Some([false; 3])),
            ("optimize: {combine: false, fuse: true}", Some([true, false, true])),
            ("optimize: {narrow: 0}", None),
            ("optimize: {fused: false}", None),
        ] {
            let spec = parse("p.yaml", &format!("pipeline: p\nstages: {{s: {{from: a, to: b}}}}\n{line}"));
            let found = spec.ok().map(|spec| spec.optimize).map(|of| [of.narrow, of.combine, of.fuse]);
            assert_eq!(found, expected, "{line}");
        }
    }
}
