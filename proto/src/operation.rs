//! Ties each request to its RPC, so that one function can send any of them. The impls are generated.

use crate::rpc::Portable;

/// A message that can be found in the schema by name.
pub trait Named: Portable {
    /// The full name, such as `berth.ecs.v1.Task`.
    const NAME: &'static str;
}

/// The request of a unary RPC.
pub trait Operation: Named + Clone {
    type Response: Named;
    const PATH: &'static str;
    /// Whether sending the request twice has the effect of sending it once.
    const IS_IDEMPOTENT: bool;

    /// Returns the field `client_token`, if the request is idempotent only with one.
    fn client_token_mut(&mut self) -> Option<&mut Option<String>> {
        None
    }

    /// Makes this the request for the page after `page`. Returns `false` if there is none.
    fn turn_page(&mut self, _page: &Self::Response) -> bool {
        false
    }
}

/// The request of an RPC that responds with a stream.
pub trait StreamOperation: Named + Clone {
    type Item: Named;
    const PATH: &'static str;
}

/// The request of a list that is paginated with `next_token`.
pub trait Paged: Operation {
    type Entry;
    /// Makes the request fetch the next page.
    fn set_next_token(&mut self, token: String);
    /// Splits a response into its entries and the token for the next page.
    fn entries(page: Self::Response) -> (Vec<Self::Entry>, Option<String>);
}

#[cfg(not(test))]
macro_rules! paged {
    ($request:ty, $list:ident, $entry:ty) => {
        impl Paged for $request {
            type Entry = $entry;

            #[inline]
            fn set_next_token(&mut self, token: String) {
                self.next_token = Some(token);
            }

            #[inline]
            fn entries(page: Self::Response) -> (Vec<$entry>, Option<String>) {
                (page.$list, page.next_token)
            }
        }
    };
}

generated!("operations");
