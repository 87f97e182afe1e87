//! Declarations of columns, as between the brackets of CREATE TABLE. Names keep their case, because they are those of JSON fields.

use std::fmt;

use millstream_sql_scalar::{Place, SqlError, type_of};
use millstream_sql_value::Type;
use sqlparser::ast::{DataType, Ident};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use crate::catalog::{Column, Columns};
use crate::syntax::{Result, START, with_parsed};

#[derive(Default)]
struct Written {
    columns: Vec<(Ident, Place, DataType)>,
    key: Vec<Ident>,
    not_null: Vec<String>,
    nullable: Vec<String>,
}

pub fn parse_type(text: &str) -> Result<Type> {
    with_parsed(text, |parser| parser.parse_data_type(), |written| type_of(&written, START))
}

pub fn parse_columns(text: &str) -> Result<Columns> {
    with_parsed(text, parse, |written| {
        let mut columns: Vec<Column> = Vec::new();
        for (name, place, ty) in written.columns {
            if columns.iter().any(|column| column.name == name.value) {
                return Err(SqlError::new(
                    name.span.into(),
                    format!("column {:?} is declared twice", name.value),
                ));
            }
            columns.push(Column { name: name.value, ty: type_of(&ty, place)? });
        }
        if let Some(name) =
            written.key.iter().find(|name| columns.iter().all(|column| column.name != name.value))
        {
            return Err(SqlError::new(
                name.span.into(),
                format!("column {:?} of the key is not declared", name.value),
            ));
        }
        let key: Vec<_> = written.key.into_iter().map(|name| name.value).collect();
        let is_not_null = |name: &String| {
            written.not_null.contains(name) || (key.contains(name) && !written.nullable.contains(name))
        };
        let not_null = columns.iter().map(|column| column.name.clone()).filter(is_not_null).collect();
        Ok(Columns { columns, key_has_nulls: !key.iter().all(is_not_null), key, not_null })
    })
}

fn parse(parser: &mut Parser<'_>) -> Result<Written, ParserError> {
    const KEY: &[Keyword] = &[Keyword::PRIMARY, Keyword::KEY];
    const NOT_NULL: &[Keyword] = &[Keyword::NOT, Keyword::NULL];
    const NULL: &[Keyword] = &[Keyword::NULL];
    let mut written = Written::default();
    while parser.peek_token().token != Token::EOF {
        if parser.parse_keywords(KEY) {
            parser.expect_token(&Token::LParen)?;
            written.key.extend(parser.parse_comma_separated(Parser::parse_identifier)?);
            parser.expect_token(&Token::RParen)?;
        } else {
            let name = parser.parse_identifier()?;
            written.columns.push((name.clone(), parser.peek_token().span.into(), parser.parse_data_type()?));
            let options = [KEY, NOT_NULL, NULL];
            while let Some(option) = options.iter().find(|words| parser.parse_keywords(words)) {
                written.key.extend((*option == KEY).then(|| name.clone()));
                written.not_null.extend((*option == NOT_NULL).then(|| name.value.clone()));
                written.nullable.extend((*option == NULL).then(|| name.value.clone()));
            }
        }
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    Ok(written)
}

fn quoted(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|next| next.is_ascii_alphanumeric() || next == '_');
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

impl fmt::Display for Columns {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let column = |Column { name, ty }: &Column| {
            let nulls = match (self.key.contains(name), self.not_null.contains(name)) {
                (false, true) => " not null",
                (true, false) if self.key_has_nulls => " null",
                _ => "",
            };
            let key = if self.key == [name.as_str()] { " primary key" } else { "" };
            format!("{} {ty}{nulls}{key}", quoted(name))
        };
        let mut parts: Vec<String> = self.columns.iter().map(column).collect();
        if self.key.len() > 1 {
            let names: Vec<String> = self.key.iter().map(|name| quoted(name)).collect();
            parts.push(format!("primary key ({})", names.join(", ")));
        }
        formatter.write_str(&parts.join(", "))
    }
}
