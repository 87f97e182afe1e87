//! Matches the names of HOST resources, such as `https://api.example.com` and `https://*.example.com`. Pure.
//!
//! These names are not matched as mere text: anybody can register a name that begins with that of another host, and a
//! name with `*.` stands for many hosts.

use super::acl::{PatternType, Permission, ResourcePattern, WILDCARD};

/// Returns true if an entry applies to a name. An entry that allows must cover all hosts that the name stands for. For
/// an entry that denies, one of them is enough.
pub(super) fn applies(pattern: &ResourcePattern, permission: Permission, name: &str) -> bool {
    let (own, is_denial) = (pattern.name.as_str(), permission == Permission::Deny);
    match pattern.pattern_type {
        PatternType::Literal => {
            own == name || own == WILDCARD || is_below(name, own) || (is_denial && is_below(own, name))
        }
        PatternType::Prefixed if is_denial => {
            name.starts_with(own) || name.split_once('*').is_some_and(|(scheme, _)| own.starts_with(scheme))
        }
        PatternType::Prefixed => name.strip_prefix(own).is_some_and(|rest| {
            let ends_with_name = own.ends_with(|last: char| last.is_ascii_alphanumeric());
            !ends_with_name || rest.is_empty() || rest.starts_with(':')
        }),
    }
}

/// Returns true if `wildcard` has `*.`, and `name` is one of its subdomains, with the same scheme and port.
fn is_below(name: &str, wildcard: &str) -> bool {
    wildcard.split_once('*').is_some_and(|(scheme, domain)| {
        domain.starts_with('.') && name.starts_with(scheme) && name.ends_with(domain)
    })
}

#[cfg(test)]
mod tests {
    use super::super::acl::ResourceType;
    use super::*;

    #[test]
    fn an_entry_allows_only_whole_names_and_denies_every_overlap() {
        use PatternType::{Literal, Prefixed};
        for (pattern_type, own, name, allows, denies) in [
            (Literal, "*", "https://a.example", true, true),
            (Literal, "https://a.example", "https://a.example", true, true),
            (Literal, "https://a.example", "https://a.example:8443", false, false),
            (Literal, "https://*.a.example", "https://b.a.example", true, true),
            (Literal, "https://*.a.example", "https://*.b.a.example", true, true),
            (Literal, "https://*.a.example", "http://b.a.example", false, false),
            (Literal, "https://*.a.example", "https://ba.example", false, false),
            (Literal, "https://b.a.example", "https://*.a.example", false, true),
            (Prefixed, "https://a.example", "https://a.example:8443", true, true),
            (Prefixed, "https://a.example", "https://a.example.other.example", false, true),
            (Prefixed, "https://shop.", "https://shop.a.example", true, true),
            (Prefixed, "https://shop.", "https://*.a.example", false, true),
            (Prefixed, "https://", "http://a.example", false, false),
        ] {
            let pattern =
                ResourcePattern { resource_type: ResourceType::Host, pattern_type, name: own.to_owned() };
            let found = [Permission::Allow, Permission::Deny].map(|entry| applies(&pattern, entry, name));
            assert_eq!(found, [allows, denies], "{pattern_type} {own} for {name}");
        }
    }
}
