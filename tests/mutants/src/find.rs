//! Finds the mutations of a source file: small changes that nearly always still compile.
//!
//! Left out are constants, patterns, types, tests, `Debug` and `Display`, most macros, and code that only runs with a
//! deliberate fault.

use std::ops::Range;

use proc_macro2::Span;
use syn::spanned::Spanned as _;
use syn::visit::{self, Visit};
use syn::{Arm, Attribute, BinOp, Block, Expr, Pat, ReturnType, Signature, Stmt, Token, Type, UnOp};

/// One change of a source file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    /// The byte range that is changed: an expression, a statement, or the inside of a function's body.
    pub range: Range<usize>,
    pub change: Change,
    pub line: usize,
    pub column: usize,
    /// The change in a few words.
    pub summary: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Another expression takes the place of this one.
    Expression(String),
    /// The statement is left out.
    NoStatement,
    /// The function returns this value at once.
    Return(String),
}

/// # Errors
/// If the source is not Rust.
pub fn mutations(source: &str) -> syn::Result<Vec<Mutation>> {
    let mut finder = Finder { source, found: Vec::new() };
    finder.visit_file(&syn::parse_file(source)?);
    Ok(finder.found)
}

struct Finder<'a> {
    source: &'a str,
    found: Vec<Mutation>,
}

impl Finder<'_> {
    fn add(&mut self, range: Range<usize>, change: Change, at: Span, summary: String) {
        let start = at.start();
        self.found.push(Mutation { range, change, line: start.line, column: start.column + 1, summary });
    }

    fn text(&self, of: impl syn::spanned::Spanned) -> &str {
        &self.source[of.span().byte_range()]
    }

    fn function(&mut self, attributes: &[Attribute], signature: &Signature, body: &Block) {
        if signature.constness.is_some() || is_test(attributes) {
            return;
        }
        let braces = body.brace_token.span;
        let inside = braces.open().byte_range().end..braces.close().byte_range().start;
        let present = self.source[inside.clone()].trim();
        let values = match &signature.output {
            ReturnType::Default if present.is_empty() => Vec::new(),
            ReturnType::Default => vec!["()".to_owned()],
            ReturnType::Type(_, output) => constants(output),
        };
        for value in values.into_iter().filter(|value| value != present) {
            let summary = format!("`{}` returns `{value}` at once", signature.ident);
            self.add(inside.clone(), Change::Return(value), signature.ident.span(), summary);
        }
        self.visit_block(body);
    }

    fn condition(&mut self, condition: &Expr) {
        if has_let(condition) || needs_fault(without_not(condition)) {
            return;
        }
        for value in ["true", "false"] {
            let change = Change::Expression(value.to_owned());
            self.add(condition.span().byte_range(), change, condition.span(), format!("condition is `{value}`"));
        }
    }

    fn operator(&mut self, all: &Expr, left: &Expr, operator: &BinOp, right: &Expr) {
        let Some(other) = other_operator(operator) else { return };
        if has_let(all) || [left, right].into_iter().any(|side| needs_fault(without_not(side))) {
            return;
        }
        // The parentheses keep the order of evaluation: `a || b || c` becomes `(a || b) && (c)`.
        let changed = format!("({}) {other} ({})", self.text(left), self.text(right));
        let summary = format!("`{}` is `{other}`", self.text(operator));
        self.add(all.span().byte_range(), Change::Expression(changed), operator.span(), summary);
    }

    fn method(&mut self, all: &Expr, call: &syn::ExprMethodCall) {
        let name = call.method.to_string();
        if let ("filter" | "retain", Some(Expr::Closure(closure))) = (name.as_str(), call.args.first()) {
            self.condition(&closure.body);
        }
        let Some(other) = other_method(&name) else { return };
        let (range, method) = (all.span().byte_range(), call.method.span());
        let (before, after) = (range.start..method.byte_range().start, method.byte_range().end..range.end);
        let changed = format!("{}{other}{}", &self.source[before], &self.source[after]);
        self.add(range, Change::Expression(changed), method, format!("`{name}` is `{other}`"));
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        if !is_test(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        let implemented = item.trait_.as_ref().and_then(|(path, _)| path.segments.last());
        if !is_test(&item.attrs) && !implemented.is_some_and(|last| last.ident == "Debug" || last.ident == "Display") {
            visit::visit_item_impl(self, item);
        }
    }

    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        self.function(&function.attrs, &function.sig, &function.block);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        self.function(&function.attrs, &function.sig, &function.block);
    }

    fn visit_trait_item_fn(&mut self, function: &'ast syn::TraitItemFn) {
        if let Some(body) = &function.default {
            self.function(&function.attrs, &function.sig, body);
        }
    }

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        if let Stmt::Expr(Expr::Assign(_) | Expr::Call(_) | Expr::MethodCall(_) | Expr::Try(_), Some(_)) = statement {
            let summary = "statement is left out".to_owned();
            self.add(statement.span().byte_range(), Change::NoStatement, statement.span(), summary);
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_expr(&mut self, expression: &'ast Expr) {
        match expression {
            _ if needs_fault(expression) => return,
            Expr::If(branch) if needs_fault(&branch.cond) => {
                branch.else_branch.iter().for_each(|(_, other)| self.visit_expr(other));
                return;
            }
            Expr::If(branch) => self.condition(&branch.cond),
            Expr::Binary(binary) => self.operator(expression, &binary.left, &binary.op, &binary.right),
            Expr::Unary(unary) if matches!(unary.op, UnOp::Not(_)) && !needs_fault(&unary.expr) => {
                let changed = Change::Expression(self.text(&unary.expr).to_owned());
                self.add(expression.span().byte_range(), changed, unary.op.span(), "`!` is removed".to_owned());
            }
            Expr::MethodCall(call) => self.method(expression, call),
            Expr::Repeat(array) => return self.visit_expr(&array.expr),
            Expr::Const(_) => return,
            _ => {}
        }
        visit::visit_expr(self, expression);
    }

    fn visit_arm(&mut self, arm: &'ast Arm) {
        if let Pat::Guard(guarded) = &arm.pat {
            if needs_fault(&guarded.guard) {
                return;
            }
            self.condition(&guarded.guard);
            self.visit_expr(&guarded.guard);
        }
        visit::visit_arm(self, arm);
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        let Some(name) = call.path.segments.last() else { return };
        if name.ident == "matches" {
            if let Ok((value, guard)) = call.parse_body_with(parse_matches) {
                self.visit_expr(&value);
                guard.iter().for_each(|guard| {
                    self.condition(guard);
                    self.visit_expr(guard);
                });
            }
        } else if name.ident == "vec" || name.ident == "ensure" {
            let arguments = call.parse_body_with(syn::punctuated::Punctuated::<Expr, Token![,]>::parse_terminated);
            arguments.iter().flatten().for_each(|argument| self.visit_expr(argument));
        }
    }

    // Skip constants: they are evaluated at compile time, so they cannot check at run time which mutant is on.
    fn visit_item_const(&mut self, _: &'ast syn::ItemConst) {}
    fn visit_impl_item_const(&mut self, _: &'ast syn::ImplItemConst) {}
    fn visit_trait_item_const(&mut self, _: &'ast syn::TraitItemConst) {}
    fn visit_item_static(&mut self, _: &'ast syn::ItemStatic) {}
    fn visit_item_enum(&mut self, _: &'ast syn::ItemEnum) {}
    fn visit_type(&mut self, _: &'ast Type) {}
    fn visit_generic_argument(&mut self, _: &'ast syn::GenericArgument) {}
    fn visit_pat(&mut self, _: &'ast Pat) {}
    fn visit_attribute(&mut self, _: &'ast Attribute) {}
}

/// Parses the arguments of `matches!`: the value, and the guard of its pattern.
fn parse_matches(input: syn::parse::ParseStream) -> syn::Result<(Expr, Option<Expr>)> {
    let value = input.parse()?;
    input.parse::<Token![,]>()?;
    Pat::parse_multi_with_leading_vert(input)?;
    let guard = if input.parse::<Option<Token![if]>>()?.is_some() { Some(input.parse()?) } else { None };
    input.parse::<Option<Token![,]>>()?;
    Ok((value, guard))
}

fn is_test(attributes: &[Attribute]) -> bool {
    let is_for_tests = |list: &syn::MetaList| list.path.is_ident("cfg") && list.tokens.to_string() == "test";
    attributes.iter().any(|attribute| attribute.meta.require_list().is_ok_and(is_for_tests))
}

/// Whether a condition is part of an `if let` chain, and so is not an expression that can be replaced.
fn has_let(condition: &Expr) -> bool {
    match condition {
        Expr::Let(_) => true,
        Expr::Binary(binary) if matches!(binary.op, BinOp::And(_)) => has_let(&binary.left) || has_let(&binary.right),
        _ => false,
    }
}

/// Whether a condition is true only while a deliberate fault is on.
fn needs_fault(condition: &Expr) -> bool {
    match condition {
        Expr::Call(call) => match call.func.as_ref() {
            Expr::Path(function) => function.path.segments.last().is_some_and(|last| last.ident == "is_on"),
            _ => false,
        },
        Expr::Binary(binary) if matches!(binary.op, BinOp::And(_)) => {
            needs_fault(&binary.left) || needs_fault(&binary.right)
        }
        Expr::Paren(inside) => needs_fault(&inside.expr),
        _ => false,
    }
}

fn without_not(condition: &Expr) -> &Expr {
    match condition {
        Expr::Unary(unary) if matches!(unary.op, UnOp::Not(_)) => &unary.expr,
        other => other,
    }
}

/// The constant values that can replace the body of a function with this return type.
fn constants(output: &Type) -> Vec<String> {
    let path = match output {
        Type::Tuple(tuple) if tuple.elems.is_empty() => return vec!["()".to_owned()],
        Type::Path(path) => path,
        _ => return Vec::new(),
    };
    let Some(last) = path.path.segments.last() else { return Vec::new() };
    let values: &[&str] = match last.ident.to_string().as_str() {
        "bool" => &["true", "false"],
        "u8" | "u16" | "u32" | "u64" | "u128" | "usize" | "i8" | "i16" | "i32" | "i64" | "i128" => &["0", "1"],
        "Option" => &["None"],
        "Vec" | "VecDeque" | "BTreeMap" | "BTreeSet" | "HashMap" | "HashSet" | "String" | "Duration" => {
            &["Default::default()"]
        }
        "Result" => {
            let syn::PathArguments::AngleBracketed(arguments) = &last.arguments else { return Vec::new() };
            let Some(syn::GenericArgument::Type(success)) = arguments.args.first() else { return Vec::new() };
            return constants(success).iter().map(|value| format!("Ok({value})")).collect();
        }
        _ => &[],
    };
    values.iter().map(ToString::to_string).collect()
}

fn other_operator(operator: &BinOp) -> Option<&'static str> {
    Some(match operator {
        BinOp::Eq(_) => "!=",
        BinOp::Ne(_) => "==",
        BinOp::Lt(_) => "<=",
        BinOp::Le(_) => "<",
        BinOp::Gt(_) => ">=",
        BinOp::Ge(_) => ">",
        BinOp::And(_) => "||",
        BinOp::Or(_) => "&&",
        BinOp::Add(_) => "-",
        BinOp::Sub(_) => "+",
        BinOp::Mul(_) => "/",
        BinOp::Div(_) => "*",
        BinOp::AddAssign(_) => "-=",
        BinOp::SubAssign(_) => "+=",
        _ => return None,
    })
}

fn other_method(name: &str) -> Option<&'static str> {
    Some(match name {
        "max" => "min",
        "min" => "max",
        "max_by_key" => "min_by_key",
        "min_by_key" => "max_by_key",
        "any" => "all",
        "all" => "any",
        "is_some" => "is_none",
        "is_none" => "is_some",
        "saturating_add" => "saturating_sub",
        "saturating_sub" => "saturating_add",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summaries(source: &str) -> Vec<String> {
        mutations(source).unwrap().into_iter().map(|mutation| mutation.summary).collect()
    }

    #[test]
    fn functions_return_constants_of_their_type() {
        assert_eq!(summaries("fn f() -> bool { g() }"), ["`f` returns `true` at once", "`f` returns `false` at once"]);
        assert_eq!(summaries("fn f() { g() }"), ["`f` returns `()` at once"]);
        assert_eq!(summaries("fn f() -> Result<Option<u8>, E> { g() }"), ["`f` returns `Ok(None)` at once"]);
        assert_eq!(summaries("fn f() {} fn g() -> Option<u8> { None } fn h() -> Other { x() }"), [""; 0]);
    }

    #[test]
    fn conditions_operators_and_methods_are_changed() {
        let source = "fn f() -> T { if !a { x.max(1) } else { match y { z if z < 2 => w, _ => v } } }";
        let expected = [
            "condition is `true`",
            "condition is `false`",
            "`!` is removed",
            "`max` is `min`",
            "condition is `true`",
            "condition is `false`",
            "`<` is `<=`",
        ];
        assert_eq!(summaries(source), expected);
        assert_eq!(summaries("fn f() -> T { matches!(x, Some(y) if y == 1) }").len(), 3);
        assert_eq!(summaries("fn f() -> T { a.b(); c = d; e(f)?; let g = h(); i }"), ["statement is left out"; 3]);
    }

    #[test]
    fn what_no_branch_can_change_is_left_out() {
        let sources = [
            "const A: usize = 1 + 2;",
            "const fn f() -> bool { 1 < 2 }",
            "fn f() -> T { [0; 1 + 2] }",
            "fn f() -> T { if let Some(x) = y && z { x } else { v } }",
            "#[cfg(test)] mod tests { fn f() -> bool { 1 < 2 } }",
            "impl fmt::Debug for A { fn fmt(&self) -> bool { 1 < 2 } }",
        ];
        sources.into_iter().for_each(|source| assert_eq!(summaries(source), [""; 0], "{source}"));
    }

    #[test]
    fn code_for_deliberate_faults_is_left_out() {
        assert_eq!(summaries("fn f() -> T { if fault::is_on(Fault::A) { a < b } else { c } }"), [""; 0]);
        assert_eq!(summaries("fn f() -> T { a || (x < y && fault::is_on(Fault::A)) }"), [""; 0]);
        assert_eq!(summaries("fn f() -> T { if a && !fault::is_on(Fault::A) { b } else { c } }").len(), 2);
    }
}
