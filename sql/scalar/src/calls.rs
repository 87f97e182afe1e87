//! Calls by name, and the functions and operators that take any type or any number of arguments.

use millstream_sql_value::{Expr, Function, Type, Value, builtins};

use crate::error::{Place, Result, SqlError, did_you_mean, not_supported};
use crate::overloads::{
    category, compared_as, declared_name, is_implicit, is_operator, no_overload, widens_real,
};
use crate::session::{Session, Typed, constant, types_of};

const ARGUMENTS_MAX: usize = 100;
/// The functions that are not among the builtins.
const OTHER_NAMES: &str = "coalesce nullif greatest least concat concat_ws to_jsonb jsonb_build_array \
    jsonb_build_object jsonb_extract_path jsonb_extract_path_text now date mod power ceiling count sum avg min max";

impl Session {
    /// Calls a function, or an operator such as `=` or `/`.
    pub fn call(&self, name: &str, mut arguments: Vec<Typed>, place: Place) -> Result<Typed> {
        if is_operator(name) {
            return self.operator(name, arguments, place);
        }
        let types: Vec<_> = arguments.iter().map(|argument| argument.ty).collect();
        match (name, &types[..]) {
            ("coalesce", [_, ..]) => {
                self.uniform(Function::Coalesce, arguments, self.common_type(&types, place)?, place)
            }
            ("greatest", [_, ..]) => {
                self.uniform(Function::Greatest, arguments, self.common_type(&types, place)?, place)
            }
            ("least", [_, ..]) => {
                self.uniform(Function::Least, arguments, self.common_type(&types, place)?, place)
            }
            _ if types.len() > ARGUMENTS_MAX => {
                Err(SqlError::new(place, format!("a function takes at most {ARGUMENTS_MAX} arguments")))
            }
            ("nullif", [a, b]) => self.nullif(arguments, *a, *b, place),
            ("concat", [_, ..]) => {
                arguments.insert(0, Typed::string(""));
                self.of_any(Function::Join, arguments, Type::Text, place)
            }
            ("concat_ws", [_, _, ..]) => {
                arguments[0].expr = self.coerce(arguments[0].clone(), Type::Text, place)?;
                self.of_any(Function::Join, arguments, Type::Text, place)
            }
            ("to_jsonb", [ty]) if *ty != Type::Unknown => {
                self.of_any(Function::ToJsonb, arguments, Type::Jsonb, place)
            }
            ("jsonb_build_array", _) => self.of_any(Function::JsonbArray, arguments, Type::Jsonb, place),
            ("jsonb_build_object", _) if types.len().is_multiple_of(2) => {
                self.of_any(Function::JsonbObject, arguments, Type::Jsonb, place)
            }
            ("jsonb_extract_path" | "jsonb_extract_path_text", [_, _, ..]) => {
                self.follow(arguments.remove(0), arguments, name.ends_with("text"), place)
            }
            ("log10", [_, _]) => Err(SqlError::new(place, "log10 takes one argument")),
            ("date", [_]) => self.cast(arguments.remove(0), Type::Date, place),
            ("now" | "current_timestamp" | "transaction_timestamp" | "statement_timestamp", []) => {
                self.now(name, Type::Timestamptz, place)
            }
            ("localtimestamp", []) => self.now(name, Type::Timestamp, place),
            ("localtime", []) => self.now(name, Type::Time, place),
            ("current_date", []) => self.now(name, Type::Date, place),
            ("age", [ty]) => {
                let ty = if *ty == Type::Timestamp { *ty } else { Type::Timestamptz };
                arguments.insert(0, self.cast(self.now(name, Type::Date, place)?, ty, place)?);
                self.builtin(name, arguments, place)
            }
            _ if !name.contains(' ') && builtins().any(|builtin| builtin.name == declared_name(name)) => {
                self.builtin(name, arguments, place)
            }
            _ => Err(unknown_function(name, &types, place)),
        }
    }

    fn operator(&self, name: &str, mut operands: Vec<Typed>, place: Place) -> Result<Typed> {
        let all_as = |operands: Vec<Typed>, ty| {
            operands.into_iter().map(|operand| self.cast(operand, ty, place)).collect::<Result<Vec<_>>>()
        };
        match (name, &types_of(&operands)[..]) {
            ("=", _) => self.compare(Function::Equal, name, operands, place),
            ("<>" | "!=", _) => self.compare(Function::NotEqual, name, operands, place),
            ("<", _) => self.compare(Function::Less, name, operands, place),
            ("<=", _) => self.compare(Function::LessOrEqual, name, operands, place),
            (">", _) => self.compare(Function::Greater, name, operands, place),
            (">=", _) => self.compare(Function::GreaterOrEqual, name, operands, place),
            ("!~" | "!~*" | "!~~" | "!~~*", _) => {
                self.not_if(true, self.builtin(&name[1..], operands, place)?, place)
            }
            ("+", [ty]) if ty.is_number() => self.cast(operands.remove(0), *ty, place),
            ("+" | "-" | "*" | "/", [a, b]) if widens_real(*a, *b) => {
                self.builtin(name, all_as(operands, Type::Float8)?, place)
            }
            (
                "||",
                [Type::Jsonb | Type::Bytea, Type::Unknown] | [Type::Unknown, Type::Jsonb | Type::Bytea],
            ) => self.builtin(name, operands, place),
            ("||", types) if types.iter().any(|ty| is_implicit(*ty, Type::Text)) => {
                self.builtin(name, all_as(operands, Type::Text)?, place)
            }
            ("#>" | "#>>", [_, _]) => {
                let steps = path(&operands[1]).ok_or_else(|| {
                    SqlError::new(place, "a path must be a plain literal such as '{a,0}'")
                        .remedy("use `->` for each step")
                })?;
                self.follow(operands.remove(0), steps, name == "#>>", place)
            }
            _ if builtins().any(|builtin| builtin.name == declared_name(name)) => {
                self.builtin(name, operands, place)
            }
            _ if name.ends_with('-') && name != "#-" => {
                Err(not_supported(place, format!("the operator `{name}`"))
                    .remedy("put a blank before the minus sign"))
            }
            _ => Err(not_supported(place, format!("the operator `{name}`"))),
        }
    }

    pub(crate) fn compare(
        &self,
        function: Function,
        name: &str,
        operands: Vec<Typed>,
        place: Place,
    ) -> Result<Typed> {
        let types = types_of(&operands);
        let common = if let [a, b] = types[..] { compared_as(a, b) } else { None };
        let common = common.ok_or_else(|| no_overload(name, &types, place))?;
        Ok(Typed { ty: Type::Bool, ..self.uniform(function, operands, common, place)? })
    }

    fn nullif(&self, arguments: Vec<Typed>, a: Type, b: Type, place: Place) -> Result<Typed> {
        let common = compared_as(a, b).unwrap_or(a);
        // PostgreSQL compares these with wider types directly, so the first argument keeps its type.
        let is_kept = a == Type::Float4
            || a.is_integer() && common.is_integer()
            || [a, common].map(category) == [Type::Timestamptz; 2];
        let first =
            self.cast(arguments[0].clone(), if is_kept || a.base() == common { a } else { common }, place)?;
        let is_equal = self.operator("=", arguments, place)?;
        self.node(
            Function::Case,
            vec![is_equal.expr, Expr::Literal(Value::Null), first.expr],
            first.ty,
            place,
        )
    }

    /// Calls a function that writes values of any type. Only the session knows how to write a `timestamptz`.
    fn of_any(&self, function: Function, arguments: Vec<Typed>, ty: Type, place: Place) -> Result<Typed> {
        let mut operands = Vec::new();
        for mut argument in arguments {
            if argument.ty == Type::Timestamptz {
                argument = self.builtin(
                    "timestamptz output",
                    vec![argument, Typed::bool(ty == Type::Jsonb)],
                    place,
                )?;
            }
            operands.push(argument.expr);
        }
        self.node(function, operands, ty, place)
    }

    fn follow(&self, json: Typed, steps: Vec<Typed>, wants_text: bool, place: Place) -> Result<Typed> {
        let mut found = Typed { expr: self.coerce(json, Type::Jsonb, place)?, ty: Type::Jsonb };
        for step in steps {
            let step = Typed { expr: self.coerce(step, Type::Text, place)?, ty: Type::Text };
            found = self.builtin("path step", vec![found, step], place)?;
        }
        if wants_text { self.builtin("path text", vec![found], place) } else { Ok(found) }
    }
}

/// Reads an array literal without escapes.
fn path(literal: &Typed) -> Option<Vec<Typed>> {
    let text = constant(&literal.expr).filter(|_| literal.ty == Type::Unknown)?.text();
    let inner = text.trim_ascii().strip_prefix('{')?.strip_suffix('}')?;
    let step = |step: &str| {
        let quoted = step.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let name = quoted.unwrap_or(step);
        let is_plain =
            !step.is_empty() && !step.eq_ignore_ascii_case("null") && !name.contains(['"', '\\', '{', '}']);
        is_plain.then(|| Typed::string(name))
    };
    let steps: Vec<_> = inner
        .split(',')
        .filter(|_| !inner.is_empty())
        .map(str::trim_ascii)
        .map(step)
        .collect::<Option<_>>()?;
    (steps.len() <= ARGUMENTS_MAX).then_some(steps)
}

fn unknown_function(name: &str, types: &[Type], place: Place) -> SqlError {
    let remedy = match name {
        _ if OTHER_NAMES.split(' ').any(|known| known == name) => return no_overload(name, types, place),
        "random" | "gen_random_uuid" | "clock_timestamp" => {
            let message =
                format!("`{name}` changes, but a row must give the same answer when it is retracted");
            return SqlError::new(place, message)
                .remedy("derive the value from columns, for example with `md5`");
        }
        "regexp_match" | "regexp_matches" | "regexp_extract" => {
            Some("write `(regexp_match(TEXT, PATTERN))[1]`")
        }
        "user" => Some("for a column with this name, write \"user\" in double quotes"),
        "ifnull" | "nvl" => Some("use `coalesce`"),
        "date_format" | "strftime" => Some("use `to_char`"),
        "year" | "month" | "day" | "hour" | "minute" => Some("use `extract(FIELD FROM TIME)`"),
        _ => None,
    };
    let names =
        builtins().map(|builtin| builtin.name).filter(|name| !is_operator(name) && !name.contains(' '));
    let remedy =
        remedy.map(str::to_owned).or_else(|| did_you_mean(name, names.chain(OTHER_NAMES.split(' '))));
    SqlError { place, message: format!("the function `{name}` is unknown or not supported"), remedy }
}
