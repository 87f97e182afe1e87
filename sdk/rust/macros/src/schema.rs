//! `#[derive(ConfigSchema)]`: writes the JSON Schema of a type as a constant.

mod attributes;

use std::fmt::Write as _;

use proc_macro2::TokenStream as Tokens;
use quote::{ToTokens, quote};
use syn::ext::IdentExt;
use syn::{Data, DataEnum, DeriveInput, Error, Field, Fields, Type};

use self::attributes::Attributes;

const SKIPPED: &[&str] = &["skip", "skip_deserializing"];
const BY_FUNCTION: &[&str] = &["with", "deserialize_with"];

pub(crate) fn expand(input: &DeriveInput) -> Result<Tokens, Error> {
    let own = Attributes::of(&input.attrs)?;
    let made_from = own.text("try_from").or(own.text("from")).map(syn::parse_str::<Type>).transpose()?;
    let schema = match (own.like.as_ref().or(made_from.as_ref()), &input.data) {
        (Some(other), _) => of_type(other),
        _ if own.has(&["tag"]) => any(),
        (None, Data::Struct(data)) => of_fields(&data.fields, &own, own.text("rename_all"))?,
        (None, Data::Enum(data)) => of_enum(data, &own)?,
        (None, Data::Union(_)) => any(),
    };
    let name = &input.ident;
    let (parameters, arguments, bounds) = input.generics.split_for_impl();
    Ok(quote! {
        impl #parameters ::millstream_sdk::schema::ConfigSchema for #name #arguments #bounds {
            const SCHEMA: ::millstream_sdk::schema::Schema = {
                #[allow(unused_imports, reason = "not every schema needs each")]
                use ::millstream_sdk::schema::{Schema::{Parts, Text}, WithoutSchema as _};
                #schema
            };
        }
    })
}

fn of_type(of: &impl ToTokens) -> Tokens {
    quote!(::millstream_sdk::schema::Of::<#of>::MEMBERS)
}

fn any() -> Tokens {
    of_type(&quote!(::millstream_sdk::schema::Any))
}

fn text(text: &str) -> Tokens {
    quote!(Text(#text))
}

fn between(before: &str, parts: &[Tokens], separator: &str, after: &str) -> Tokens {
    let separators = (0..parts.len()).map(|index| text(if index == 0 { "" } else { separator }));
    quote!(Parts(&[Text(#before), #(#separators, #parts,)* Text(#after)]))
}

/// Returns a text as a string of JSON.
fn quoted(text: &str) -> String {
    let mut json = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => json.extend(['\\', letter]),
            '\0'..' ' => write!(json, "\\u{:04x}", u32::from(letter)).expect("a string takes all text"),
            _ => json.push(letter),
        }
    }
    json + "\""
}

fn list(names: &[String]) -> String {
    format!("[{}]", names.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(","))
}

/// Returns `"NAME":{…}`.
fn property(name: &str, description: &str, schema: &Tokens) -> Tokens {
    let description = match description {
        "" => String::new(),
        _ => format!(r#""description":{},"#, quoted(description)),
    };
    between(&format!("{}:{{{description}", quoted(name)), std::slice::from_ref(schema), "", "}")
}

fn of_field(field: &Field, own: &Attributes) -> Tokens {
    let has_unit =
        |function: &str| ["units::milliseconds", "units::bytes"].iter().any(|end| function.ends_with(end));
    match &own.like {
        Some(other) => of_type(other),
        None if own.text("deserialize_with").is_some_and(has_unit) => {
            of_type(&quote!(::millstream_sdk::schema::WithUnit))
        }
        None if own.has(BY_FUNCTION) => any(),
        None => of_type(&field.ty),
    }
}

/// `container` has the attributes of the struct or the enum, and `rule` is the `rename_all` of these fields.
fn of_fields(fields: &Fields, container: &Attributes, rule: Option<&str>) -> Result<Tokens, Error> {
    let all: Vec<&Field> = fields.iter().collect();
    match (fields, &all[..]) {
        (Fields::Named(_), _) if !container.has(&["transparent"]) => {}
        (_, [field]) => return Ok(of_field(field, &Attributes::of(&field.attrs)?)),
        _ => return Ok(any()),
    }
    let (mut properties, mut required) = (Vec::new(), Vec::new());
    let mut is_closed = container.has(&["deny_unknown_fields"]);
    for (field, name) in all.into_iter().filter_map(|field| Some((field, field.ident.as_ref()?))) {
        let own = Attributes::of(&field.attrs)?;
        is_closed &= !own.has(&["flatten"]);
        if own.has(SKIPPED) || own.has(&["flatten"]) {
            continue;
        }
        let name = name.unraw().to_string();
        let names = own.names(&name, &name.split('_').map(str::to_owned).collect::<Vec<_>>(), rule);
        let schema = of_field(field, &own);
        properties.extend(names.iter().map(|name| property(name, &own.description, &schema)));
        let is_optional = own.has(&["default"]) || container.has(&["default"]) || is_option(&field.ty);
        if !is_optional && names.len() == 1 {
            required.extend(names);
        }
    }
    let required =
        if required.is_empty() { String::new() } else { format!(r#","required":{}"#, list(&required)) };
    let closed = if is_closed { r#","additionalProperties":false"# } else { "" };
    Ok(between(r#""type":"object","properties":{"#, &properties, ",", &format!("}}{required}{closed}")))
}

fn is_option(of: &Type) -> bool {
    matches!(of, Type::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == "Option"))
}

fn of_enum(data: &DataEnum, container: &Attributes) -> Result<Tokens, Error> {
    let (mut plain, mut choices) = (Vec::new(), Vec::new());
    for variant in &data.variants {
        let own = Attributes::of(&variant.attrs)?;
        if own.has(SKIPPED) {
            continue;
        }
        if own.has(BY_FUNCTION) || own.has(&["other"]) {
            return Ok(any());
        }
        let name = variant.ident.unraw().to_string();
        let names = own.names(&name, &words(&name), container.text("rename_all"));
        let rule = own.text("rename_all").or(container.text("rename_all_fields"));
        let content = of_fields(&variant.fields, container, rule)?;
        if container.has(&["untagged"]) || own.has(&["untagged"]) {
            choices.push(content);
        } else if matches!(variant.fields, Fields::Unit) {
            plain.extend(names);
        } else {
            choices.extend(names.iter().map(|name| {
                let after = format!(r#"}},"required":[{}],"maxProperties":1"#, quoted(name));
                let property = property(name, &own.description, &content);
                between(r#""type":"object","properties":{"#, &[property], "", &after)
            }));
        }
    }
    let names = text(&format!(r#""enum":{}"#, list(&plain)));
    if choices.is_empty() {
        return Ok(names);
    }
    if !plain.is_empty() {
        choices.insert(0, names);
    }
    Ok(between(r#""anyOf":[{"#, &choices, "},{", "}]"))
}

/// Splits a name like `DropSilently` into words in lower case.
fn words(name: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for letter in name.chars() {
        match words.last_mut() {
            Some(word) if !letter.is_uppercase() => word.push(letter),
            _ => words.push(letter.to_lowercase().collect()),
        }
    }
    words
}
