//! The parser of metric math expressions.

/// The maximum nesting depth of an expression.
const MAX_DEPTH: usize = 32;
/// The maximum length of a stored expression. The API accepts only 2,048 characters, but earlier Berth releases stored
/// longer expressions, which keep working up to this length.
const STORED_LENGTH: usize = 8_192;

/// The syntax tree of a metric math expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Expression {
    Number(f64),
    /// A quoted string.
    Text(String),
    /// The id of another query.
    Name(String),
    /// An array, such as `[m1, m2]`.
    List(Vec<Expression>),
    /// A negation.
    Minus(Box<Expression>),
    /// Operands joined by operators of equal precedence, applied from left to right. They are stored as a list, so that
    /// a long sum does not deepen the tree.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    /// A function call: the name and the arguments.
    Call(String, Vec<Expression>),
}

/// A binary operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// Multiplication (`*`).
    Multiply,
    /// Division (`/`).
    Divide,
    /// Exponentiation (`^`).
    Power,
    /// The equality operator, `==`.
    Equal,
    /// `!=`
    NotEqual,
    /// `<=`
    LessOrEqual,
    /// The greater-than-or-equal operator, `>=`.
    GreaterOrEqual,
    /// The less-than operator, `<`.
    Less,
    /// The greater-than operator, `>`.
    Greater,
    /// The logical `AND` operator.
    And,
    /// The logical `OR` operator.
    Or,
}

/// An error in parsing a metric math expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseExpressionError {
    /// A syntax error. Holds the input from the position of the error onwards.
    #[error("Error in expression at {0:?}")]
    Syntax(String),
    /// Too many nested parentheses, signs or functions.
    #[error("Error in expression: it is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("Error in expression: it has {0} characters, and the limit is 2048")]
    TooLong(usize),
}

/// The binary operators by precedence, lowest first.
const LEVELS: [&[(&str, Operator)]; 6] = [
    &[("||", Operator::Or), ("OR", Operator::Or)],
    &[("&&", Operator::And), ("AND", Operator::And)],
    &[
        ("==", Operator::Equal),
        ("!=", Operator::NotEqual),
        ("<=", Operator::LessOrEqual),
        (">=", Operator::GreaterOrEqual),
        ("<", Operator::Less),
        (">", Operator::Greater),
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
    /// Applies the operator. Returns `None` if the result is not finite, as in a division by 0.
    pub(super) fn apply(self, one: f64, other: f64) -> Option<f64> {
        let truth = |is_it: bool| Some(f64::from(u8::from(is_it)));
        let result = match self {
            Self::Add => Some(one + other),
            Self::Subtract => Some(one - other),
            Self::Multiply => Some(one * other),
            Self::Divide => Some(one / other),
            Self::Power => Some(one.powf(other)),
            #[expect(clippy::float_cmp, reason = "the operator compares exactly")]
            Self::Equal => truth(one == other),
            #[expect(clippy::float_cmp, reason = "as above")]
            Self::NotEqual => truth(one != other),
            Self::LessOrEqual => truth(one <= other),
            Self::GreaterOrEqual => truth(one >= other),
            Self::Less => truth(one < other),
            Self::Greater => truth(one > other),
            Self::And => truth(one != 0.0 && other != 0.0),
            Self::Or => truth(one != 0.0 || other != 0.0),
        };
        result.filter(|result| result.is_finite())
    }
}

// === impl Expression ===

impl Expression {
    /// Parses a metric math expression.
    pub fn parse(text: &str) -> Result<Self, ParseExpressionError> {
        let length = text.chars().count();
        if length > STORED_LENGTH {
            return Err(ParseExpressionError::TooLong(length));
        }
        let mut parser = Parser { rest: text, depth: 0 };
        let expression = parser.level(0)?;
        if parser.rest.trim().is_empty() { Ok(expression) } else { parser.syntax_error() }
    }

    /// Returns the query ids that the expression refers to, including duplicates.
    pub fn names(&self) -> Vec<&str> {
        let (mut names, mut open) = (Vec::new(), vec![self]);
        while let Some(expression) = open.pop() {
            match expression {
                Self::Number(_) | Self::Text(_) => {}
                Self::Name(name) => names.push(name.as_str()),
                // The second and third arguments of `SORT` are case-insensitive keywords, not query ids.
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
    fn syntax_error<T>(&self) -> Result<T, ParseExpressionError> {
        Err(ParseExpressionError::Syntax(self.rest.trim().chars().take(40).collect()))
    }

    /// Consumes the symbol or keyword `sign` if it comes next, and returns whether it did.
    fn take(&mut self, sign: &str) -> bool {
        let Some(after) = self.rest.trim_start().strip_prefix(sign) else { return false };
        let is_word = sign.starts_with(char::is_alphabetic);
        if is_word && after.starts_with(is_identifier_char) {
            return false;
        }
        self.rest = after;
        true
    }

    fn level(&mut self, level: usize) -> Result<Expression, ParseExpressionError> {
        let Some(operators) = LEVELS.get(level) else { return self.unary() };
        let (first, mut rest) = (self.level(level + 1)?, Vec::new());
        while let Some((_, operator)) = operators.iter().find(|(sign, _)| self.take(sign)) {
            rest.push((*operator, self.level(level + 1)?));
        }
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn unary(&mut self) -> Result<Expression, ParseExpressionError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(ParseExpressionError::TooDeep);
        }
        let expression = if self.take("-") {
            self.unary().map(|inner| Expression::Minus(Box::new(inner)))
        } else {
            self.primary()
        };
        self.depth -= 1;
        expression
    }

    fn primary(&mut self) -> Result<Expression, ParseExpressionError> {
        if self.take("(") {
            let inner = self.level(0)?;
            return if self.take(")") { Ok(inner) } else { self.syntax_error() };
        }
        if self.take("[") {
            return self.items("]").map(Expression::List);
        }
        for quote in ["'", "\""] {
            if self.take(quote) {
                let Some((text, after)) = self.rest.split_once(quote) else { return self.syntax_error() };
                self.rest = after;
                return Ok(Expression::Text(text.to_owned()));
            }
        }
        let word = self.word();
        if word.is_empty() {
            return self.syntax_error();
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
        let end = rest.find(|char: char| !is_identifier_char(char) && char != '.').unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        self.rest = after;
        word
    }

    /// Parses comma-separated expressions up to the closing symbol `end`.
    fn items(&mut self, end: &str) -> Result<Vec<Expression>, ParseExpressionError> {
        let mut items = Vec::new();
        while !self.take(end) {
            if !items.is_empty() && !self.take(",") {
                return self.syntax_error();
            }
            items.push(self.level(0)?);
        }
        Ok(items)
    }
}

fn is_identifier_char(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}
