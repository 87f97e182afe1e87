//! Joins the files of the first view, so that a browser needs one request for its scripts and one for its styles.
//!
//! `main.js` gets all modules that it imports, each inside a function. It exports their exports under unique names, and
//! the modules that load later import them from there. The sources also run as they are.
//!
//! This is not a parser of JavaScript. It relies on Prettier, which begins each `import` and `export` on a new line.
//! Import cycles, `import *` and `export let` would change their meaning in the bundle, so they fail the build.

use std::collections::BTreeMap;

const SCRIPT: &str = "/main.js";
const STYLES: &str = "/main.css";
const DECLARATIONS: [&str; 6] =
    ["const ", "class ", "function ", "function* ", "async function ", "async function* "];

/// The texts of files, by the paths of their URLs.
pub(crate) type Files = BTreeMap<String, String>;
pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Returns the files to serve. Those that are now a part of another file are left out.
pub(crate) fn bundle(mut files: Files) -> Result<Files> {
    let mut styles = String::new();
    for line in take(&mut files, STYLES)?.split_inclusive('\n') {
        match line.strip_prefix("@import ").and_then(|rest| rest.split('\'').nth(1)) {
            Some(target) => styles += &take(&mut files, &resolve(STYLES, target))?,
            None => styles += line,
        }
    }
    let mut script = Script::default();
    script.add(&mut files, SCRIPT)?;
    for (path, text) in files.iter_mut().filter(|(path, _)| path.ends_with(".js")) {
        *text = script.redirect_imports(path, text)?;
    }
    files.insert(STYLES.to_owned(), styles);
    files.insert(SCRIPT.to_owned(), script.text);
    Ok(files)
}

#[derive(Default)]
struct Script {
    text: String,
    /// The paths of the modules in `text`. A module's index makes the names of its exports unique.
    modules: Vec<String>,
}

impl Script {
    fn index_of(&self, path: &str) -> Option<usize> {
        self.modules.iter().position(|module| module == path)
    }

    /// Appends a module after those that it imports, and returns its index.
    fn add(&mut self, files: &mut Files, path: &str) -> Result<usize> {
        if let Some(index) = self.index_of(path) {
            return Ok(index);
        }
        let mut source = take(files, path)?;
        if path.starts_with("/vendor/") {
            // A minified library has its exports at the end of its last line.
            source = source.replace("export{", "\nexport {");
        }
        let mut body = String::new();
        let mut exports = Vec::new();
        for statement in statements(&source) {
            if let Some(target) = target_of(path, statement) {
                let index = self.add(files, &target)?;
                for (name, alias) in bindings(path, statement)? {
                    if statement.starts_with("import") {
                        body += &format!("const {alias} = {name}${index};\n");
                    } else {
                        exports.push((format!("{name}${index}"), alias));
                    }
                }
            } else if statement.starts_with("export {") {
                let listed = bindings(path, statement)?;
                exports.extend(listed.into_iter().map(|(name, alias)| (name.to_owned(), alias)));
            } else if let Some(declaration) = statement.strip_prefix("export ") {
                let name = declared_name(declaration).ok_or_else(|| unsupported(path, statement))?;
                exports.push((name.to_owned(), name));
                body += declaration;
            } else {
                body += statement;
            }
        }
        let index = self.modules.len();
        self.modules.push(path.to_owned());
        let (values, names): (Vec<_>, Vec<_>) =
            exports.into_iter().map(|(value, name)| (value, format!("{name}${index}"))).unzip();
        self.text += &format!("// {path}\nexport const [{}] = (() => {{\n", names.join(", "));
        self.text += &format!("{body}\nreturn [{}];\n}})();\n", values.join(", "));
        Ok(index)
    }

    /// Returns a module that loads later, with the bundle in place of each bundled module that it imports.
    fn redirect_imports(&self, path: &str, source: &str) -> Result<String> {
        let root = "/..".repeat(path.matches('/').count() - 1);
        let mut text = String::new();
        for statement in statements(source) {
            let Some(index) = target_of(path, statement).and_then(|target| self.index_of(&target)) else {
                text += statement;
                continue;
            };
            let keyword = if statement.starts_with("import") { "import" } else { "export" };
            let listed = bindings(path, statement)?;
            let names: Vec<_> =
                listed.iter().map(|(name, alias)| format!("{name}${index} as {alias}")).collect();
            text += &format!("{keyword} {{ {} }} from '.{root}{SCRIPT}';", names.join(", "));
        }
        Ok(text)
    }
}

fn take(files: &mut Files, path: &str) -> Result<String> {
    Ok(files.remove(path).ok_or_else(|| format!("app{path} does not exist, or is in a cycle of imports"))?)
}

fn unsupported(path: &str, statement: &str) -> String {
    format!(
        "app{path}: can't bundle `{}`: import and export constants and functions by name",
        statement.trim()
    )
}

fn is_link(text: &str) -> bool {
    ["import ", "export {", "export *"].iter().any(|start| text.starts_with(start))
}

/// Splits a module into lines, but keeps each import and each list of exports in one piece.
fn statements(mut source: &str) -> Vec<&str> {
    let mut all = Vec::new();
    while !source.is_empty() {
        let last = if is_link(source) { ';' } else { '\n' };
        let (statement, rest) = source.split_at(source.find(last).map_or(source.len(), |at| at + 1));
        all.push(statement);
        source = rest;
    }
    all
}

/// Returns the path of the module from which a statement imports or re-exports.
fn target_of(path: &str, statement: &str) -> Option<String> {
    let target = statement.split('\'').nth(1).filter(|_| is_link(statement))?;
    Some(resolve(path, target))
}

/// Returns `(a, a)` and `(b, c)` for `import { a, b as c }`.
fn bindings<'a>(path: &str, statement: &'a str) -> Result<Vec<(&'a str, &'a str)>> {
    let rest = statement.strip_prefix("import {").or_else(|| statement.strip_prefix("export {"));
    let (list, _) = rest.and_then(|rest| rest.split_once('}')).ok_or_else(|| unsupported(path, statement))?;
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    Ok(items.map(|item| item.split_once(" as ").unwrap_or((item, item))).collect())
}

fn declared_name(declaration: &str) -> Option<&str> {
    let rest = DECLARATIONS.iter().find_map(|keyword| declaration.strip_prefix(keyword))?;
    rest.split([' ', '(', '[', '{']).next().filter(|name| !name.is_empty())
}

fn resolve(path: &str, relative: &str) -> String {
    let mut segments: Vec<&str> = path.split('/').collect();
    segments.pop();
    for segment in relative.split('/') {
        if segment == ".." {
            segments.pop();
        } else if segment != "." {
            segments.push(segment);
        }
    }
    segments.join("/")
}
