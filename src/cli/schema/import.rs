//! `millstream schema import`: copies the subjects of another registry, with their ids and versions.
//!
//! It reads both registries and plans all steps before it changes anything. An import that has stopped is continued by
//! the next one, because a plan has only the steps that are missing.

mod contents;
mod plan;

use std::collections::BTreeSet;

use clap::Args;
use serde_json::{Value, json};
use ureq::http::Method;
use zeroize::Zeroizing;

use self::contents::Contents;
use self::plan::{Plan, Step};
use super::{RegistryAddress, TIMEOUT};
use crate::admin::registry::{RegistryClient, Version, found, path_of};
use crate::input::password::PasswordArgs;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, remark};
use crate::terminal::progress;

const FROM_LOGIN: &str = "MILLSTREAM_FROM_LOGIN";
const IMPORT: &str = "IMPORT";
/// The number of clashes that are printed.
const CLASHES_MAX: usize = 20;

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    address: RegistryAddress,

    /// The registry to copy from, which is only read. Its login is --from-user, or USER:PASSWORD or a token in
    /// MILLSTREAM_FROM_LOGIN
    #[arg(long, value_name = "URL")]
    from: String,

    /// Log in to that registry as this user
    #[arg(long, value_name = "USER")]
    from_user: Option<String>,

    #[command(flatten)]
    password: PasswordArgs,

    /// Check for clashes and count the changes, but change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &ImportArgs, output: &mut Output) -> Result<(), Failure> {
    let login =
        |user: &String| Ok::<_, Failure>(Zeroizing::new(format!("{user}:{}", *args.password.read(user)?)));
    let login = args.from_user.as_ref().map(login).transpose()?;
    let source = RegistryClient::at(&args.from, login, FROM_LOGIN, TIMEOUT)?;
    let target = args.address.client()?;
    let read = || Contents::read(&target).and_then(|ours| Ok((Contents::read(&source)?, ours)));
    let (theirs, ours) = progress::waiting(format!("reading {}", source.address()), read)?;
    // The registry knows best if two texts are the same schema.
    let plan = Plan::new(&theirs, &ours, |version, existing| {
        let found = target.look_up(&existing.subject, &version.definition, "deleted=true");
        found.is_ok_and(|found| found.is_some_and(|found| found.id == existing.id))
    });
    refuse_clashes(&plan.clashes)?;
    plan.remarks.iter().for_each(remark);
    if !args.dry_run {
        apply(&target, &plan.steps)?;
    }
    let count = |is_counted: fn(&Step<'_>) -> bool| plan.steps.iter().filter(|step| is_counted(step)).count();
    let imported = count(|step| matches!(step, Step::Register(_)));
    let deleted = count(|step| matches!(step, Step::Delete(_)));
    let settings = count(|step| matches!(step, Step::Configure(..)));
    let (subjects, existing) = (theirs.subjects().len(), theirs.versions.len() - imported);
    if output.json() {
        return output.document(&json!({
            "subjects": subjects, "imported": imported, "existing": existing, "deleted": deleted,
            "settings": settings, "dry_run": args.dry_run,
        }));
    }
    let verb = if args.dry_run { "would import" } else { "imported" };
    output.line(format_args!(
        "{verb} {imported} version(s) of {subjects} subject(s) from {}: {existing} existed already, {deleted} \
         soft-deleted, {settings} compatibility setting(s) changed",
        source.address()
    ))
}

fn refuse_clashes(clashes: &[String]) -> Result<(), Failure> {
    if clashes.is_empty() {
        return Ok(());
    }
    let mut lines: Vec<String> = clashes.iter().take(CLASHES_MAX).cloned().collect();
    lines.push(format!(
        "nothing was imported, because of {} clash(es): import into a registry in which nothing else is registered",
        clashes.len()
    ));
    Err(Failure::Problems(lines))
}

/// Takes the steps in the mode IMPORT, and restores the modes even after a failure or an interrupt.
fn apply(target: &RegistryClient, steps: &[Step<'_>]) -> Result<(), Failure> {
    let global = mode(target, "/mode")?.unwrap_or_else(|| "READWRITE".to_owned());
    if global == IMPORT {
        remark(
            "the registry was in the mode IMPORT already, and stays in it: serializers can register schemas after a \
             PUT of {\"mode\": \"READWRITE\"} to its /mode",
        );
    }
    if steps.is_empty() {
        return Ok(());
    }
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    // The global mode also keeps serializers from taking an id meanwhile. A subject's own mode overrides it.
    let mut modes = vec![("/mode".to_owned(), global)];
    for subject in steps.iter().filter_map(Step::subject).collect::<BTreeSet<_>>() {
        let path = path_of("/mode", subject);
        modes.extend(mode(target, &path)?.map(|mode| (path, mode)));
    }
    modes.retain(|(_, mode)| mode != IMPORT);
    let set = |path: &str, mode: &str| {
        target.send::<Value>(Method::PUT, &format!("{path}?force=true"), &json!({"mode": mode})).map(drop)
    };
    let mut outcome = modes
        .iter()
        .try_for_each(|(path, _)| set(path, IMPORT))
        .and_then(|()| take_all(target, steps, &interrupt));
    for (path, old) in modes.iter().rev() {
        // A request that has failed may have changed the mode, too.
        let is_restored = || mode(target, path).is_ok_and(|now| now.as_ref() == Some(old));
        if let Err(failure) = set(path, old)
            && !is_restored()
        {
            remark(format_args!(
                "the mode may still be IMPORT: PUT {{\"mode\": \"{old}\"}} to the registry's {path}"
            ));
            outcome = outcome.and(Err(failure));
        }
    }
    outcome
}

fn mode(registry: &RegistryClient, path: &str) -> Result<Option<String>, Failure> {
    Ok(registry.find::<Value>(path)?.and_then(|answer| answer["mode"].as_str().map(str::to_owned)))
}

/// A version that the registry refuses as invalid does not keep the others from being imported.
fn take_all(target: &RegistryClient, steps: &[Step<'_>], interrupt: &Interrupt) -> Result<(), Failure> {
    let mut refused = 0;
    for step in steps {
        if interrupt.requested() {
            return Err(Failure::Incomplete("interrupted: import again to continue".to_owned()));
        }
        match (take(target, step), step) {
            (Err(Failure::Registry { code: 42201 | 42208 | 42209, reason, .. }), Step::Register(of)) => {
                remark(format_args!("version {} of {} is refused: {reason}", of.version, of.subject));
                refused += 1;
            }
            (outcome, _) => outcome.map_err(|failure| {
                Failure::Incomplete(format!("{failure}; the import has stopped: import again to continue"))
            })?,
        }
    }
    match refused {
        0 => Ok(()),
        _ => Err(Failure::Incomplete(format!("{refused} version(s) were refused; all others were imported"))),
    }
}

fn take(target: &RegistryClient, step: &Step<'_>) -> Result<(), Failure> {
    let versions = |subject: &str| format!("{}/versions", path_of("/subjects", subject));
    match step {
        Step::Register(imported) => {
            let Version { subject, version, id, .. } = imported;
            match &target.send::<Value>(Method::POST, &versions(subject), imported)?["id"] {
                given if *given == *id => Ok(()),
                given => Err(Failure::Incomplete(format!(
                    "version {version} of {subject} got id {given}, not {id}"
                ))),
            }
        }
        Step::Delete(Version { subject, version, .. }) => {
            found(target.send::<Value>(Method::DELETE, &format!("{}/{version}", versions(subject)), &()))
                .map(drop)
        }
        Step::Configure(subject, settings) => {
            let path = subject.map_or_else(|| "/config".to_owned(), |subject| path_of("/config", subject));
            target.send::<Value>(Method::PUT, &path, settings).map(drop)
        }
    }
}
