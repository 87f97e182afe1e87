//! Parses PostgreSQL's regular expressions, without back references and lookaround.

use std::rc::Rc;

use crate::bytes::{eat, eat_digits, eat_while};
use crate::letters::{is_alphanumeric, is_letter, is_space, is_word, lower, upper};

const DEPTH_MAX: usize = 32;

type Result<T> = std::result::Result<T, &'static str>;

/// A condition on the characters before and behind a position.
pub(super) type Constraint = fn(Option<char>, Option<char>) -> bool;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Preference {
    Longest,
    Shortest,
}

pub(super) enum Node {
    Char(char),
    Set(Rc<Set>),
    Constraint(Constraint),
    Sequence(Vec<Node>),
    Choice(Vec<Node>),
    Group(usize, Box<Node>),
    Repeat(Box<Node>, Quantifier),
}

#[derive(Clone, Copy)]
pub(super) struct Quantifier {
    pub(super) min: i64,
    pub(super) max: Option<i64>,
    pub(super) preference: Option<Preference>,
}

enum Item {
    Range(char, char),
    Class(fn(char) -> bool),
}

pub(super) struct Set {
    items: Vec<Item>,
    is_negated: bool,
    ignores_case: bool,
    ascii: [bool; 128],
}

impl Set {
    #[inline]
    pub(super) fn contains(&self, c: char) -> bool {
        self.ascii.get(c as usize).copied().unwrap_or_else(|| self.search(c))
    }

    fn search(&self, c: char) -> bool {
        let is_case_of = |other| other == c || self.ignores_case && (lower(other) == c || upper(other) == c);
        let has = |item: &Item| match *item {
            Item::Class(has) => has(c),
            Item::Range(first, last) => [c, first, lower(c), upper(c)]
                .iter()
                .any(|other| (first..=last).contains(other) && is_case_of(*other)),
        };
        self.items.iter().any(has) != self.is_negated
    }
}

struct Parser<'a> {
    rest: &'a str,
    ignores_case: bool,
    groups: usize,
}

/// Returns the tree and the number of its groups.
pub(super) fn parse(pattern: &str, ignores_case: bool) -> Result<(Node, usize)> {
    let rest = pattern.strip_prefix("(?i)");
    let mut parser =
        Parser { rest: rest.unwrap_or(pattern), ignores_case: ignores_case || rest.is_some(), groups: 0 };
    let node = parser.choice(0)?;
    if parser.rest.is_empty() { Ok((node, parser.groups)) } else { Err("parentheses () not balanced") }
}

impl Parser<'_> {
    fn eat(&mut self, prefix: &str) -> bool {
        eat(&mut self.rest, prefix)
    }

    fn next(&mut self) -> Result<char> {
        let c = self.rest.chars().next().ok_or("it ends too early")?;
        self.rest = &self.rest[c.len_utf8()..];
        Ok(c)
    }

    fn choice(&mut self, depth: usize) -> Result<Node> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.eat("|") {
            let mut nodes = Vec::new();
            while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
                if let Some(constraint) = self.constraint() {
                    nodes.push(Node::Constraint(constraint));
                    continue;
                }
                let atom = self.atom(depth)?;
                nodes.push(match self.quantifier()? {
                    Some(quantifier) => Node::Repeat(Box::new(atom), quantifier),
                    None => atom,
                });
            }
            branches.push(Node::Sequence(nodes));
        }
        Ok(if branches.len() == 1 { branches.remove(0) } else { Node::Choice(branches) })
    }

    fn constraint(&mut self) -> Option<Constraint> {
        let (name, rest) = self.rest.split_at_checked(if self.rest.starts_with('\\') { 2 } else { 1 })?;
        let constraint: Constraint = match name {
            "^" | "\\A" => |before, _| before.is_none(),
            "$" | "\\Z" => |_, after| after.is_none(),
            "\\m" => |before, after| !before.is_some_and(is_word) && after.is_some_and(is_word),
            "\\M" => |before, after| before.is_some_and(is_word) && !after.is_some_and(is_word),
            "\\y" => |before, after| before.is_some_and(is_word) != after.is_some_and(is_word),
            "\\Y" => |before, after| before.is_some_and(is_word) == after.is_some_and(is_word),
            _ => return None,
        };
        self.rest = rest;
        Some(constraint)
    }

    fn quantifier(&mut self) -> Result<Option<Quantifier>> {
        let mut is_exact = false;
        let (min, max) = match self.rest.as_bytes() {
            [b'*', ..] => (0, None),
            [b'+', ..] => (1, None),
            [b'?', ..] => (0, Some(1)),
            [b'{', b'0'..=b'9', ..] => {
                self.next()?;
                let min = eat_digits(&mut self.rest, 1, 9).unwrap_or(0);
                is_exact = !self.eat(",");
                let max = if is_exact { Some(min) } else { eat_digits(&mut self.rest, 1, 9) };
                if !self.rest.starts_with('}') || !(min..=255).contains(&max.unwrap_or(min)) {
                    return Err("invalid repetition count");
                }
                (min, max)
            }
            _ => return Ok(None),
        };
        self.next()?;
        let preference = if self.eat("?") { Preference::Shortest } else { Preference::Longest };
        Ok(Some(Quantifier { min, max, preference: (!is_exact).then_some(preference) }))
    }

    fn atom(&mut self, depth: usize) -> Result<Node> {
        if self.quantifier()?.is_some() {
            return Err("quantifier operand invalid");
        }
        let item = match self.next()? {
            '(' if depth >= DEPTH_MAX => return Err("it is nested too deeply"),
            '(' => return self.group(depth + 1),
            '[' => return self.brackets(),
            '.' => Item::Class(|_| true),
            '\\' => self.escape()?,
            c => Item::Range(c, c),
        };
        Ok(match item {
            Item::Range(c, _) if !self.ignores_case => Node::Char(c),
            item => self.set(vec![item], false),
        })
    }

    fn group(&mut self, depth: usize) -> Result<Node> {
        let captures = !self.eat("?:");
        if captures && self.rest.starts_with('?') {
            return Err("lookahead, lookbehind and embedded options are not supported");
        }
        self.groups += usize::from(captures);
        let number = self.groups;
        let inner = self.choice(depth)?;
        self.next().map_err(|_| "parentheses () not balanced")?;
        Ok(if captures { Node::Group(number, Box::new(inner)) } else { inner })
    }

    fn set(&self, items: Vec<Item>, is_negated: bool) -> Node {
        let mut set = Set { items, is_negated, ignores_case: self.ignores_case, ascii: [false; 128] };
        set.ascii = std::array::from_fn(|code| set.search((code as u8).into()));
        Node::Set(Rc::new(set))
    }

    fn brackets(&mut self) -> Result<Node> {
        let is_negated = self.eat("^");
        let mut items = Vec::new();
        while items.is_empty() || !self.eat("]") {
            let is_range = |rest: &str| rest.starts_with('-') && !rest.starts_with("-]");
            let mut item = self.item()?;
            if is_range(self.rest) {
                self.next()?;
                item = match (item, self.item()?) {
                    (Item::Range(a, _), Item::Range(b, _)) if a <= b && !is_range(self.rest) => {
                        Item::Range(a, b)
                    }
                    _ => return Err("invalid character range"),
                };
            }
            items.push(item);
        }
        Ok(self.set(items, is_negated))
    }

    fn item(&mut self) -> Result<Item> {
        match self.next().map_err(|_| "brackets [] not balanced")? {
            '\\' => return self.escape(),
            '[' if self.rest.starts_with([':', '.', '=']) => {}
            c => return Ok(Item::Range(c, c)),
        }
        let name = eat_while(&mut self.rest, |c| c != ']');
        self.next()?;
        Ok(Item::Class(match name {
            ":alpha:" => is_letter,
            ":lower:" | ":upper:" if self.ignores_case => is_letter,
            ":lower:" => |c| c.is_lowercase() || upper(c) != c,
            ":upper:" => |c| c.is_uppercase() || lower(c) != c,
            ":alnum:" => is_alphanumeric,
            ":word:" => is_word,
            ":space:" => is_space,
            ":punct:" => |c| !is_alphanumeric(c) && !is_space(c) && !c.is_control(),
            ":blank:" => |c| c == ' ' || c == '\t',
            ":cntrl:" => char::is_control,
            ":ascii:" => |c| c.is_ascii(),
            ":digit:" => |c| c.is_ascii_digit(),
            ":xdigit:" => |c| c.is_ascii_hexdigit(),
            _ => return Err("this character class is not supported"),
        }))
    }

    fn escape(&mut self) -> Result<Item> {
        let c = match self.next()? {
            'd' => return Ok(Item::Class(|c| c.is_ascii_digit())),
            'D' => return Ok(Item::Class(|c| !c.is_ascii_digit())),
            's' => return Ok(Item::Class(is_space)),
            'S' => return Ok(Item::Class(|c| !is_space(c))),
            'w' => return Ok(Item::Class(is_word)),
            'W' => return Ok(Item::Class(|c| !is_word(c))),
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'f' => '\x0c',
            'v' => '\x0b',
            'u' => {
                let code = (0..4).try_fold(0, |code, _| Some(code * 16 + self.next().ok()?.to_digit(16)?));
                code.and_then(char::from_u32).ok_or("\\u needs four hex digits")?
            }
            'b' => return Err("\\b is not supported: a word boundary is \\y"),
            '0'..='9' => return Err("back references are not supported"),
            c if is_letter(c) => return Err("this escape is not supported"),
            c => c,
        };
        Ok(Item::Range(c, c))
    }
}
