//! The table in which every operation declares the permissions that its requests need.

use std::any::Any;
use std::collections::BTreeMap;

use berth_proto::rpc::Portable;

use super::Needs;

/// The permission declarations of all services, by package and operation.
#[derive(Default)]
pub(crate) struct Operations {
    table: BTreeMap<&'static str, BTreeMap<&'static str, Operation>>,
    /// The protobuf package to which subsequent declarations are added.
    package: &'static str,
    prefix: &'static str,
}

/// The permission declaration of one operation.
pub(crate) struct Operation {
    /// The IAM action, such as `ecs:RunTask`.
    pub(crate) action: String,
    /// The name of the request's Rust type, if the operation's required permissions depend on the request.
    #[cfg_attr(not(test), expect(dead_code, reason = "tests compare it with the schema"))]
    pub(crate) request_type: Option<&'static str>,
    declare: Declare,
    decode: fn(&[u8]) -> Option<Box<dyn Any>>,
}

/// Adds the permissions that a request needs to a `Needs`. Returns false if the request has the wrong type.
type Declare = Box<dyn Fn(&dyn Any, &mut Needs<'_>) -> bool + Send + Sync>;

/// Declares the IAM permissions that operations require. Operations are named by their request types, from the package
/// that the caller imports as `pb`.
macro_rules! declare {
    ($operations:ident, $($request:ident)|+, |$message:pat_param, $needs:ident| $body:expr) => {
        $($operations.add::<pb::$request>(
            stringify!($request).trim_end_matches("Request"),
            |$message, $needs| $body,
        );)+
    };
}
pub(crate) use declare;

// === impl Operations ===

impl Operations {
    /// Adds the declarations of a protobuf package.
    pub(crate) fn package(&mut self, package: &'static str, declare: fn(&mut Self)) {
        (self.package, self.prefix) = (package, "berth");
        declare(self);
    }

    /// Sets the IAM service prefix for the actions of subsequent declarations. The default is `berth`.
    pub(crate) fn prefix(&mut self, prefix: &'static str) {
        self.prefix = prefix;
    }

    /// Declares an operation whose required permissions depend on the request.
    pub(crate) fn add<Q: Portable>(&mut self, name: &'static str, declare: fn(&Q, &mut Needs<'_>)) {
        let declare: Declare = Box::new(move |message, needs| {
            message.downcast_ref().map(|request| declare(request, needs)).is_some()
        });
        let decode = |encoded: &[u8]| Some(Box::new(Q::read(encoded).ok()?) as Box<dyn Any>);
        self.insert(name, Some(std::any::type_name::<Q>()), declare, decode);
    }

    /// Declares operations that require their IAM action on the resource `*`.
    pub(crate) fn any_resource(&mut self, names: &[&'static str]) {
        self.fixed(names, |_| {});
    }

    /// Declares operations that only administrators may call, regardless of policies.
    pub(crate) fn administrator(&mut self, names: &[&'static str]) {
        self.fixed(names, |needs| needs.administrator("call it"));
    }

    /// Declares operations that every user, role and task may call.
    pub(crate) fn any_caller(&mut self, names: &[&'static str]) {
        self.fixed(names, |needs| needs.no_permission());
    }

    /// Returns the permission declaration for a gRPC path, `/package.Service/Method`.
    pub(crate) fn get(&self, path: &str) -> Option<&Operation> {
        let (service, method) = path.strip_prefix('/')?.split_once('/')?;
        self.table.get(service.rsplit_once('.')?.0)?.get(method)
    }

    /// Returns the package and the name of every declared operation.
    #[cfg(test)]
    pub(crate) fn names(&self) -> impl Iterator<Item = (&str, &str)> {
        self.table.iter().flat_map(|(package, all)| all.keys().map(move |name| (*package, *name)))
    }

    fn fixed(&mut self, names: &[&'static str], declare: fn(&mut Needs<'_>)) {
        for name in names {
            let declare: Declare = Box::new(move |_, needs| {
                declare(needs);
                true
            });
            self.insert(name, None, declare, |_| None);
        }
    }

    fn insert(
        &mut self,
        name: &'static str,
        request_type: Option<&'static str>,
        declare: Declare,
        decode: fn(&[u8]) -> Option<Box<dyn Any>>,
    ) {
        let operation =
            Operation { action: format!("{}:{name}", self.prefix), request_type, declare, decode };
        let replaced = self.table.entry(self.package).or_default().insert(name, operation);
        assert!(replaced.is_none(), "{}: {name} is declared twice", self.package);
    }
}

// === impl Operation ===

impl Operation {
    /// Adds the permissions that the request needs. Returns false if `message` is not this operation's request type.
    pub(super) fn declare(&self, message: &dyn Any, needs: &mut Needs<'_>) -> bool {
        (self.declare)(message, needs)
    }

    /// Decodes the request. Returns `None` if the operation's required permissions do not depend on the request, or if
    /// decoding fails.
    pub(super) fn decode(&self, encoded: &[u8]) -> Option<Box<dyn Any>> {
        (self.decode)(encoded)
    }
}
