//! Compares topic filters. A broker may send a message once for each filter that matches it.

/// Returns the filters without those whose topics another one matches, too.
pub(crate) fn without_covered(filters: &[String]) -> Vec<String> {
    let mut kept: Vec<String> = Vec::new();
    for filter in filters {
        if !kept.iter().any(|wide| covers(wide, filter)) {
            kept.retain(|narrow| !covers(filter, narrow));
            kept.push(filter.clone());
        }
    }
    kept
}

/// Returns a warning if two filters have topics in common.
pub(crate) fn overlap_warning(filters: &[String]) -> Option<String> {
    filters.iter().enumerate().find_map(|(at, one)| {
        let other = filters[at + 1..].iter().find(|other| overlap(one, other))?;
        Some(format!(
            "a message that matches both {one:?} and {other:?} may be stored twice: subscribe to one wider filter"
        ))
    })
}

fn covers(wide: &str, narrow: &str) -> bool {
    let is_comparable = are_comparable(wide, narrow);
    let (mut wide, mut narrow) = (wide.split('/'), narrow.split('/'));
    loop {
        match (wide.next(), narrow.next()) {
            (Some("#"), _) | (None, None) => return is_comparable,
            (Some(wide), Some(narrow)) if wide == narrow || (wide == "+" && narrow != "#") => {}
            _ => return false,
        }
    }
}

fn overlap(one: &str, other: &str) -> bool {
    let is_comparable = are_comparable(one, other);
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return is_comparable,
            (Some(one), Some(other)) if one == other || one == "+" || other == "+" => {}
            _ => return false,
        }
    }
}

/// A wildcard at the beginning matches no topic that begins with `$`.
fn are_comparable(one: &str, other: &str) -> bool {
    one.starts_with('$') == other.starts_with('$')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(filters: &str) -> Vec<String> {
        filters.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn a_covered_filter_is_left_out_and_a_partial_overlap_is_named() {
        for (filters, kept, is_named) in [
            ("a/+/t a/# a a/#", "a/#", false),
            ("a/b +/b a/b/c", "+/b a/b/c", false),
            ("a/+ a/#", "a/#", false),
            ("a/+/# a", "a/+/# a", false),
            ("# $SYS/# $SYS/x", "# $SYS/#", false),
            ("+/t a/#", "+/t a/#", true),
        ] {
            assert_eq!(without_covered(&list(filters)), list(kept));
            assert_eq!(overlap_warning(&list(kept)).is_some(), is_named, "{filters}");
        }
    }
}
