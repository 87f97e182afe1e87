//! Reads the attributes of a type, a variant or a field that decide its schema.

use proc_macro2::TokenTree;
use syn::{Attribute, Error, Expr, ExprLit, Lit, Meta, Type};

#[derive(Default)]
pub(super) struct Attributes {
    /// The doc comment, in one line.
    pub(super) description: String,
    /// The type in `#[schema(TYPE)]`.
    pub(super) like: Option<Type>,
    /// The items of `#[serde(…)]`: their names, and the texts that apply to deserializing.
    serde: Vec<(String, Option<String>)>,
}

impl Attributes {
    pub(super) fn of(attributes: &[Attribute]) -> Result<Self, Error> {
        let mut found = Self::default();
        let mut lines = Vec::new();
        for attribute in attributes {
            match &attribute.meta {
                Meta::NameValue(pair) if pair.path.is_ident("doc") => {
                    if let Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) = &pair.value {
                        lines.push(line.value());
                    }
                }
                Meta::List(list) if list.path.is_ident("schema") => found.like = Some(list.parse_args()?),
                Meta::List(list) if list.path.is_ident("serde") => {
                    found.serde.extend(items(list.tokens.clone().into_iter().collect()));
                }
                _ => {}
            }
        }
        found.description = lines.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
        Ok(found)
    }

    pub(super) fn has(&self, names: &[&str]) -> bool {
        self.serde.iter().any(|(name, _)| names.contains(&name.as_str()))
    }

    pub(super) fn text(&self, name: &'static str) -> Option<&str> {
        self.texts(name).next()
    }

    fn texts(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.serde.iter().filter(move |item| item.0 == name).filter_map(|(_, text)| text.as_deref())
    }

    /// Returns the name in JSON and its aliases. `words` are those of the name in Rust, and `rule` is a `rename_all`.
    pub(super) fn names(&self, own: &str, words: &[String], rule: Option<&str>) -> Vec<String> {
        let capital = |word: &String| {
            let mut letters = word.chars();
            letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect::<String>()
        };
        let name = match rule {
            Some("lowercase") => own.to_lowercase(),
            Some("UPPERCASE") => own.to_uppercase(),
            Some("PascalCase") => words.iter().map(capital).collect(),
            Some("camelCase") => {
                words.iter().take(1).cloned().chain(words.iter().skip(1).map(capital)).collect()
            }
            Some("snake_case") => words.join("_"),
            Some("SCREAMING_SNAKE_CASE") => words.join("_").to_uppercase(),
            Some("kebab-case") => words.join("-"),
            Some("SCREAMING-KEBAB-CASE") => words.join("-").to_uppercase(),
            _ => own.to_owned(),
        };
        let name = self.text("rename").map_or(name, str::to_owned);
        [name].into_iter().chain(self.texts("alias").map(str::to_owned)).collect()
    }
}

/// Reads items like `default`, `rename = "a"` and `rename(deserialize = "a")`. Serde's own macro reports mistakes.
fn items(tokens: Vec<TokenTree>) -> Vec<(String, Option<String>)> {
    let is_comma = |token: &TokenTree| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ',');
    let item = |item: &[TokenTree]| {
        let text = match item {
            [_, _, text] => syn::parse2::<syn::LitStr>(text.clone().into()).ok().map(|text| text.value()),
            [_, TokenTree::Group(group)] => {
                let inner = items(group.stream().into_iter().collect());
                inner.into_iter().find(|(name, _)| name == "deserialize").and_then(|(_, text)| text)
            }
            _ => None,
        };
        Some((item.first()?.to_string(), text))
    };
    tokens.split(is_comma).filter_map(item).collect()
}
