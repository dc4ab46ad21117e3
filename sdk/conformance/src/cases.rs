//! The cases as they are written in `cases.json`, `contract.json` and `remote.json`.

use crate::remote::{AccessChange, Transport};
use anyhow::{Context, bail};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::time::Duration;

/// The cases of the API and of the cluster's faults.
pub(crate) const API: &str = include_str!("../cases.json");
/// The cases of the caller's mistakes, of limits and of life cycles (docs: reference/sdk-contract.md).
pub(crate) const CONTRACT: &str = include_str!("../contract.json");
/// The cases of tokens and grants (docs: reference/remote-access.md).
pub(crate) const REMOTE: &str = include_str!("../remote.json");

/// One case: steps that run in order.
#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) group: String,
    /// The group wants a cluster of its own.
    pub(crate) is_fresh: bool,
    /// The case wants a cluster that no other case uses.
    pub(crate) is_alone: bool,
    /// It waits for a minute or so, and runs only on request.
    pub(crate) is_slow: bool,
    pub(crate) name: String,
    /// Whether the member behind the adapter's socket leads when the case begins; none: either way.
    pub(crate) own_leads: Option<bool>,
    /// The transports to which it does not apply, and why.
    pub(crate) skips: Vec<(Transport, String)>,
    pub(crate) steps: Vec<Step>,
}

/// The expected response.
#[derive(Clone, Debug)]
pub(crate) enum Expected {
    Gives(Value),
    Fails(Value),
}

/// A call of the adapter.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) name: String,
    pub(crate) arguments: Value,
    pub(crate) wanted: Expected,
    /// Call so many times at once, `{n}` counts them from 0.
    pub(crate) repeat: u64,
}

/// One step of a case.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Call(Call),
    /// A fault of `synod dev`, at a member.
    Fault {
        fault: String,
        member: String,
    },
    /// The arguments of a `synod` command, which runs at the leader.
    AtLeader(Vec<String>),
    /// Options of `synod admin settings`.
    Settings(Map<String, Value>),
    /// The file of `synod admin retention set`.
    Retention(Value),
    Access(AccessChange),
    /// For what only time changes, such as an expiry.
    Wait(Duration),
    /// Steps that do not wait for each other's responses.
    Together(Vec<Step>),
    /// Steps that are retried until they succeed; `{n}` counts the tries from 0.
    Until(Vec<Step>),
}

/// All cases of a file.
pub(crate) fn parse(text: &str) -> anyhow::Result<Vec<Case>> {
    let file: Value = serde_json::from_str(text).context("the cases are not JSON")?;
    let mut cases = Vec::new();
    let mut names = BTreeSet::new();
    for group in list_field(&file, "groups")? {
        let title = string_field(group, "group")?;
        let is_fresh = group["fresh_cluster"] == true;
        for case in list_field(group, "cases").with_context(|| format!("in the group {title}"))? {
            let name = string_field(case, "name").with_context(|| format!("in the group {title}"))?;
            let steps = list_field(case, "steps")?.iter().map(parse_step).collect::<anyhow::Result<_>>();
            let steps = steps.with_context(|| format!("in the case {name:?}"))?;
            if !names.insert(name.clone()) {
                bail!("two cases have the name {name:?}");
            }
            let own_leads = case.get("own_leads").and_then(Value::as_bool);
            let (is_alone, is_slow) = (case["fresh_cluster"] == true, case["slow"] == true);
            let skips = [parse_skips(group)?, parse_skips(case)?].concat();
            cases.push(Case {
                group: title.clone(),
                is_fresh,
                is_alone,
                is_slow,
                name,
                own_leads,
                skips,
                steps,
            });
        }
    }
    Ok(cases)
}

/// Parses `"skip": {TRANSPORT: WHY}`, where `remote` stands for both `proxy` and `direct`.
fn parse_skips(value: &Value) -> anyhow::Result<Vec<(Transport, String)>> {
    let mut skips = Vec::new();
    for name in value["skip"].as_object().into_iter().flat_map(Map::keys) {
        let why = string_field(&value["skip"], name)?;
        match name.as_str() {
            "remote" => skips.extend([(Transport::Proxy, why.clone()), (Transport::Direct, why)]),
            name => skips.push((Transport::parse(name)?, why)),
        }
    }
    Ok(skips)
}

fn list_field<'a>(value: &'a Value, key: &str) -> anyhow::Result<&'a Vec<Value>> {
    value.get(key).and_then(Value::as_array).with_context(|| format!("there is no list `{key}`"))
}

fn string_field(value: &Value, key: &str) -> anyhow::Result<String> {
    let text = value.get(key).and_then(Value::as_str).with_context(|| format!("there is no text `{key}`"))?;
    Ok(text.to_owned())
}

fn parse_step(value: &Value) -> anyhow::Result<Step> {
    const KEYS: [&str; 14] = [
        "call",
        "args",
        "gives",
        "fails",
        "until",
        "repeat",
        "fault",
        "member",
        "settings",
        "retention",
        "together",
        "wait_ms",
        "access",
        "at_leader",
    ];
    let step = value.as_object().context("a step is an object")?;
    if let Some(other) = step.keys().find(|key| !KEYS.contains(&key.as_str())) {
        bail!("a step has no `{other}`");
    }
    let steps =
        |key: &str| list_field(value, key)?.iter().map(parse_step).collect::<anyhow::Result<Vec<_>>>();
    if step.contains_key("together") {
        return Ok(Step::Together(steps("together")?));
    }
    if step.get("until").is_some_and(Value::is_array) {
        return Ok(Step::Until(steps("until")?));
    }
    if let Some(time) = step.get("wait_ms") {
        return Ok(Step::Wait(Duration::from_millis(time.as_u64().context("`wait_ms` is a number")?)));
    }
    if let Some(change) = step.get("access") {
        return Ok(Step::Access(serde_json::from_value(change.clone()).context("`access` is invalid")?));
    }
    if let Some(arguments) = step.get("at_leader") {
        return Ok(Step::AtLeader(
            serde_json::from_value(arguments.clone()).context("`at_leader` is a list of texts")?,
        ));
    }
    if let Some(retention) = step.get("retention") {
        return Ok(Step::Retention(retention.clone()));
    }
    if let Some(settings) = step.get("settings") {
        return Ok(Step::Settings(settings.as_object().context("`settings` is an object")?.clone()));
    }
    if step.contains_key("fault") {
        let member = step.get("member").and_then(Value::as_str).unwrap_or_default().to_owned();
        return Ok(Step::Fault { fault: string_field(value, "fault")?, member });
    }
    let wanted = match (step.get("gives"), step.get("fails")) {
        (Some(_), Some(_)) => bail!("a call either gives or fails"),
        (None, Some(fails)) => Expected::Fails(fails.clone()),
        (gives, None) => Expected::Gives(gives.cloned().unwrap_or_else(|| Value::Object(Map::new()))),
    };
    let call = Step::Call(Call {
        name: string_field(value, "call")?,
        arguments: step.get("args").cloned().unwrap_or_else(|| Value::Object(Map::new())),
        wanted,
        repeat: step.get("repeat").and_then(Value::as_u64).unwrap_or(1),
    });
    Ok(if step.contains_key("until") { Step::Until(vec![call]) } else { call })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_cases_can_be_read() {
        for file in [API, CONTRACT, REMOTE] {
            assert!(parse(file).expect("well formed").iter().all(|case| !case.steps.is_empty()));
        }
    }

    #[test]
    fn an_unknown_word_is_rejected() {
        let text = r#"{"groups": [{"group": "g", "cases": [{"name": "c", "steps": [{"call": "tail", "give": 1}]}]}]}"#;
        let error = format!("{:#}", parse(text).expect_err("`give` is no word"));
        assert!(error.contains("`give`"), "{error}");
    }
}
