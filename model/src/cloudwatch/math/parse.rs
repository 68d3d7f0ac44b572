//! From a text to an expression.

/// How deep an expression may go.
const DEPTH: usize = 32;
/// The API accepts 2,048 characters. Earlier versions stored longer expressions, which keep working up to this length.
const STORED_LENGTH: usize = 8_192;

/// A text as a tree.
#[derive(Clone, Debug, PartialEq)]
pub enum Expression {
    /// A number.
    Number(f64),
    /// A text in quotes.
    Text(String),
    /// The id of another query.
    Name(String),
    /// `[m1, m2]`.
    List(Vec<Expression>),
    /// A sign before it.
    Minus(Box<Expression>),
    /// Operands of equal precedence, applied from left to right. A list, so that a long sum does not deepen the tree.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    /// A function with its arguments.
    Call(String, Vec<Expression>),
}

/// What is between two parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `^`
    Power,
    /// `==`
    Equal,
    /// `!=`
    Unequal,
    /// `<=`
    AtMost,
    /// `>=`
    AtLeast,
    /// `<`
    Below,
    /// `>`
    Above,
    /// `AND`
    And,
    /// `OR`
    Or,
}

/// A text is no expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoExpression {
    /// A syntax error, with the text that follows it.
    #[error("Error in expression at {0:?}")]
    Syntax(String),
    /// Too many nested parentheses, signs or functions.
    #[error("Error in expression: it is nested more than {DEPTH} levels deep")]
    TooDeep,
    /// Too many characters.
    #[error("Error in expression: it has {0} characters, and the limit is 2048")]
    TooLong(usize),
}

/// From what binds least to what binds most.
const LEVELS: [&[(&str, Operator)]; 6] = [
    &[("||", Operator::Or), ("OR", Operator::Or)],
    &[("&&", Operator::And), ("AND", Operator::And)],
    &[
        ("==", Operator::Equal),
        ("!=", Operator::Unequal),
        ("<=", Operator::AtMost),
        (">=", Operator::AtLeast),
        ("<", Operator::Below),
        (">", Operator::Above),
    ],
    &[("+", Operator::Add), ("-", Operator::Subtract)],
    &[("*", Operator::Multiply), ("/", Operator::Divide)],
    &[("^", Operator::Power)],
];

struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

// === impl Operator ===

impl Operator {
    /// The figure of two; none of a division by 0.
    pub(super) fn apply(self, one: f64, other: f64) -> Option<f64> {
        let truth = |is_it: bool| Some(f64::from(u8::from(is_it)));
        let result = match self {
            Self::Add => Some(one + other),
            Self::Subtract => Some(one - other),
            Self::Multiply => Some(one * other),
            Self::Divide => Some(one / other),
            Self::Power => Some(one.powf(other)),
            #[expect(clippy::float_cmp, reason = "that is what it asks")]
            Self::Equal => truth(one == other),
            #[expect(clippy::float_cmp, reason = "as above")]
            Self::Unequal => truth(one != other),
            Self::AtMost => truth(one <= other),
            Self::AtLeast => truth(one >= other),
            Self::Below => truth(one < other),
            Self::Above => truth(one > other),
            Self::And => truth(one != 0.0 && other != 0.0),
            Self::Or => truth(one != 0.0 || other != 0.0),
        };
        result.filter(|result| result.is_finite())
    }
}

// === impl Expression ===

impl Expression {
    /// Reads a text.
    pub fn parse(text: &str) -> Result<Self, NoExpression> {
        let length = text.chars().count();
        if length > STORED_LENGTH {
            return Err(NoExpression::TooLong(length));
        }
        let mut parser = Parser { rest: text, depth: 0 };
        let expression = parser.level(0)?;
        if parser.rest.trim().is_empty() { Ok(expression) } else { parser.wrong() }
    }

    /// The names that it refers to, with repetitions.
    pub fn names(&self) -> Vec<&str> {
        let (mut names, mut open) = (Vec::new(), vec![self]);
        while let Some(expression) = open.pop() {
            match expression {
                Self::Number(_) | Self::Text(_) => {}
                Self::Name(name) => names.push(name.as_str()),
                // The second and third arguments are keywords, in any case.
                Self::Call(name, items) if name == "SORT" => {
                    open.extend(items.first().into_iter().chain(items.get(3)))
                }
                Self::List(items) | Self::Call(_, items) => open.extend(items),
                Self::Minus(inner) => open.push(inner),
                Self::Chain(first, rest) => {
                    open.push(first);
                    open.extend(rest.iter().map(|(_, operand)| operand));
                }
            }
        }
        names
    }
}

// === impl Parser ===

impl<'a> Parser<'a> {
    fn wrong<T>(&self) -> Result<T, NoExpression> {
        Err(NoExpression::Syntax(self.rest.trim().chars().take(40).collect()))
    }

    /// Takes a sign or a word, if it is next.
    fn take(&mut self, sign: &str) -> bool {
        let Some(after) = self.rest.trim_start().strip_prefix(sign) else { return false };
        let is_word = sign.starts_with(char::is_alphabetic);
        if is_word && after.starts_with(is_of_name) {
            return false;
        }
        self.rest = after;
        true
    }

    fn level(&mut self, level: usize) -> Result<Expression, NoExpression> {
        let Some(operators) = LEVELS.get(level) else { return self.signed() };
        let (first, mut rest) = (self.level(level + 1)?, Vec::new());
        while let Some((_, operator)) = operators.iter().find(|(sign, _)| self.take(sign)) {
            rest.push((*operator, self.level(level + 1)?));
        }
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn signed(&mut self) -> Result<Expression, NoExpression> {
        self.depth += 1;
        if self.depth > DEPTH {
            return Err(NoExpression::TooDeep);
        }
        let expression = if self.take("-") {
            self.signed().map(|inner| Expression::Minus(Box::new(inner)))
        } else {
            self.part()
        };
        self.depth -= 1;
        expression
    }

    fn part(&mut self) -> Result<Expression, NoExpression> {
        if self.take("(") {
            let inner = self.level(0)?;
            return if self.take(")") { Ok(inner) } else { self.wrong() };
        }
        if self.take("[") {
            return self.items("]").map(Expression::List);
        }
        for quote in ["'", "\""] {
            if self.take(quote) {
                let Some((text, after)) = self.rest.split_once(quote) else { return self.wrong() };
                self.rest = after;
                return Ok(Expression::Text(text.to_owned()));
            }
        }
        let word = self.word();
        if word.is_empty() {
            return self.wrong();
        }
        if let Some(number) = word
            .parse()
            .ok()
            .filter(|_| word.starts_with(|first: char| first.is_ascii_digit() || first == '.'))
        {
            return Ok(Expression::Number(number));
        }
        if self.take("(") {
            return self.items(")").map(|arguments| Expression::Call(word.to_ascii_uppercase(), arguments));
        }
        Ok(Expression::Name(word.to_owned()))
    }

    fn word(&mut self) -> &'a str {
        let rest = self.rest.trim_start();
        let end = rest.find(|char: char| !is_of_name(char) && char != '.').unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        self.rest = after;
        word
    }

    /// Parts with commas between them, until the sign that ends them.
    fn items(&mut self, end: &str) -> Result<Vec<Expression>, NoExpression> {
        let mut items = Vec::new();
        while !self.take(end) {
            if !items.is_empty() && !self.take(",") {
                return self.wrong();
            }
            items.push(self.level(0)?);
        }
        Ok(items)
    }
}

fn is_of_name(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}
