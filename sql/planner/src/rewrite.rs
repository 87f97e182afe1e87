//! Moves filters towards the topics. On their way, they become the keys of joins, the limits of top lists, and semi and anti joins.
//! Then each call of a user's function gets a node of its own.

use millstream_sql_program::{Formula, JoinKind};
use millstream_sql_value::{Expr, Function, Value};

use crate::syntax::{Result, unsupported};
use crate::tree::{Id, IdSet, Ids, Join, Node, Op, Role, Top, calls_user, inline, oriented, replace, used};

pub(crate) fn rewrite(mut root: Node, ids: &mut Ids) -> Result<Node> {
    push_down(&mut root, Vec::new(), ids);
    separate_calls(&mut root, ids)?;
    Ok(root)
}

/// Filters a node. Conditions keep their order, because one may guard the next against an error.
fn push_down(node: &mut Node, mut conditions: Vec<Formula>, ids: &mut Ids) {
    let mut inner = Vec::new();
    while let Op::Filter(condition) = &node.op {
        inner.push(conjuncts(condition));
        *node = node.inputs.remove(0);
    }
    conditions.splice(..0, inner.into_iter().rev().flatten());
    let mut take =
        |moves: &dyn Fn(&mut Expr) -> bool| conditions.extract_if(.., |next| moves(&mut next.expr)).collect();
    let is_within =
        |expr: &Expr, groups: &[Id]| !groups.is_empty() && used(expr).iter().all(|id| groups.contains(id));
    let below: Vec<Formula> = match &mut node.op {
        Op::Nothing | Op::Scan(_) | Op::Filter(_) | Op::Call { .. } => Vec::new(),
        Op::Compute(id, formula) => take(&|expr| inline(expr, *id, &formula.expr)),
        Op::Hop { window, .. } => take(&|expr| used(expr).iter().all(|id| !window.contains(id))),
        Op::Sessions(sessions) => take(&|expr| is_within(expr, &sessions.key)),
        // Behind the groups, an edit of HAVING keeps the state.
        Op::Aggregate(_) => Vec::new(),
        Op::Top(top) => {
            let below = take(&|expr| is_within(expr, &top.groups));
            conditions.retain(|condition| !limits(top, &condition.expr));
            below
        }
        Op::Union(columns) => {
            for (side, input) in node.inputs.iter_mut().enumerate() {
                let mut renamed = conditions.clone();
                let mut rename = |part: &Expr| {
                    columns
                        .iter()
                        .find(|(id, _)| *part == Expr::Column(*id))
                        .map(|(_, of)| Expr::Column(of[side]))
                };
                renamed.iter_mut().for_each(|condition| replace(&mut condition.expr, &mut rename));
                push_down(input, renamed, ids);
            }
            return;
        }
        Op::Join(join) => {
            let known = decide_test(join, &mut conditions);
            let [left, right] = &mut node.inputs[..] else { unreachable!("a join has two inputs") };
            push_into_join(join, [left, right], &mut conditions, ids);
            known.into_iter().for_each(|op| node.push(op));
            return node.filter(conditions);
        }
    };
    if let Some(input) = node.inputs.first_mut() {
        push_down(input, below, ids);
    }
    node.filter(conditions);
}

/// Splits a condition into parts that must all be true.
pub(crate) fn conjuncts(condition: &Formula) -> Vec<Formula> {
    let not = |expr: &Expr| Expr::Call(Function::Not, vec![expr.clone()]);
    let parts = match &condition.expr {
        Expr::Literal(Value::Bool(true)) => Vec::new(),
        Expr::Call(Function::And, parts) => parts.clone(),
        Expr::Call(Function::Not, operand) if let Some(tests) = membership(&operand[0]) => {
            tests.map(not).to_vec()
        }
        expr if let Some([is_found, _]) = membership(expr) => vec![is_found.clone()],
        _ => return vec![condition.clone()],
    };
    parts.into_iter().flat_map(|expr| conjuncts(&Formula { expr, label: condition.label.clone() })).collect()
}

/// Recognises `found OR (has_null AND NULL)`, which is the value of IN with a subquery.
fn membership(expr: &Expr) -> Option<[&Expr; 2]> {
    let Expr::Call(Function::Or, parts) = expr else { return None };
    let [is_found, Expr::Call(Function::And, parts)] = &parts[..] else { return None };
    if let [has_null, Expr::Literal(Value::Null)] = &parts[..] { Some([is_found, has_null]) } else { None }
}

/// Takes the limit of a top list from a condition. Returns true if the limit replaces it.
fn limits(top: &mut Top, condition: &Expr) -> bool {
    let Some((function, [Expr::Column(_), &Expr::Literal(Value::Int(bound))])) =
        oriented(condition, &IdSet::from([top.number]))
    else {
        return false;
    };
    let limit = match function {
        Function::Less => bound.saturating_sub(1),
        Function::LessOrEqual | Function::Equal => bound,
        _ => return false,
    };
    top.limit = Some(top.limit.unwrap_or(u64::MAX).min(limit.max(0).unsigned_abs()));
    function != Function::Equal || bound == 1
}

/// Makes a semi or an anti join of a test that must be true or false. Returns the node that defines its truth.
fn decide_test(join: &mut Join, conditions: &mut Vec<Formula>) -> Option<Op> {
    let Role::Test { mark, .. } = join.role else { return None };
    let denied = Expr::Call(Function::Not, vec![Expr::Column(mark)]);
    let at = conditions.iter().position(|next| next.expr == Expr::Column(mark) || next.expr == denied)?;
    let Formula { expr, label } = conditions.remove(at);
    join.kind = if expr == denied { JoinKind::Anti } else { JoinKind::Semi };
    Some(Op::Compute(mark, Formula { expr: Expr::Literal(Value::Bool(expr != denied)), label }))
}

fn push_into_join(join: &mut Join, inputs: [&mut Node; 2], above: &mut Vec<Formula>, ids: &mut Ids) {
    let [left, right] = inputs;
    let take = |conditions: &mut Vec<Formula>, input: &Node, may_move: bool| {
        let defined = input.defined();
        conditions.extract_if(.., |next| may_move && used(&next.expr).is_subset(&defined)).collect::<Vec<_>>()
    };
    let is_as_of = matches!(join.role, Role::AsOf { .. });
    let is_inner = join.kind == JoinKind::Inner && !is_as_of;
    if is_inner {
        join.conditions.append(above);
    }
    let mut of_left = take(&mut join.conditions, left, matches!(join.kind, JoinKind::Inner | JoinKind::Semi));
    of_left.extend(take(above, left, join.kind != JoinKind::Full));
    let of_right = take(&mut join.conditions, right, join.kind != JoinKind::Full && !is_as_of);
    push_down(left, of_left, ids);
    push_down(right, of_right, ids);
    join.take_keys([left, right], ids, |_| !is_as_of);
    above.extend(join.conditions.extract_if(.., |next| is_inner && calls_user(&next.expr)));
}

fn separate_calls(node: &mut Node, ids: &mut Ids) -> Result<()> {
    node.inputs.iter_mut().try_for_each(|input| separate_calls(input, ids))?;
    match &mut node.op {
        Op::Filter(formula) | Op::Compute(_, formula) => {
            take_calls(&mut formula.expr, &mut node.inputs[0], ids)
        }
        Op::Join(join) if join.conditions.iter().any(|condition| calls_user(&condition.expr)) => {
            let error = unsupported(join.place, "a plugin's function in the condition of this join");
            return Err(error.remedy("call it in a subquery of one input"));
        }
        _ => {}
    }
    Ok(())
}

fn take_calls(expr: &mut Expr, input: &mut Node, ids: &mut Ids) {
    let Expr::Call(function, arguments) = expr else { return };
    arguments.iter_mut().for_each(|argument| take_calls(argument, input, ids));
    let Function::User(function) = *function else { return };
    let [result, error] = earlier_answer(input, function, arguments).unwrap_or_else(|| {
        let answer = ["result", "error"].map(|name| ids.add(name));
        input.push(Op::Call { function, arguments: arguments.clone(), answer });
        answer
    });
    let of_error = |function| Expr::Call(function, vec![Expr::Column(error)]);
    *expr = Expr::Call(
        Function::Case,
        vec![of_error(Function::IsNull), Expr::Column(result), of_error(Function::Fail)],
    );
}

fn earlier_answer(node: &Node, wanted: usize, given: &[Expr]) -> Option<[Id; 2]> {
    match &node.op {
        Op::Call { function, arguments, answer } if *function == wanted && arguments == given => {
            Some(*answer)
        }
        Op::Call { .. } | Op::Filter(_) | Op::Compute(..) => earlier_answer(&node.inputs[0], wanted, given),
        _ => None,
    }
}
