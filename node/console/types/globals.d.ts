// Types that every module may name. check.sh writes openapi.d.ts from the OpenAPI document of a node.
import type { components, paths } from './openapi.js';

type Success<R> = R[keyof R & (200 | 201 | 202 | 204)];
type Content<T> = T extends { content: infer C } ? C[keyof C] : null;

declare global {
  /** A type of foundation/api by its name, such as `Api<'Status'>`. */
  type Api<Name extends keyof components['schemas']> = components['schemas'][Name];
  type ApiMethod = 'get' | 'post' | 'put' | 'delete';
  /** The paths that take this method, as the OpenAPI document spells them. */
  type ApiPath<M extends ApiMethod> = { [P in keyof paths]: paths[P] extends Record<M, object> ? P : never }[keyof paths];
  /** The answer of a route; for a stream, one of its lines. */
  type ApiAnswer<M extends ApiMethod, P extends keyof paths> =
    paths[P] extends Record<M, { responses: infer R }> ? Content<Success<R>> : never;
  type ApiBody<M extends ApiMethod, P extends keyof paths> =
    paths[P] extends Record<M, { requestBody: infer B }> ? Content<B> : never;
  /** The parameters of a path and of its query. */
  type ApiParameters = Record<string, string | number | boolean | null | undefined>;

  type Children = import('preact').ComponentChildren;
  type Tone = 'neutral' | 'accent' | 'ok' | 'warning' | 'danger';
  /** The properties of a view: the named parts of its address, and the parameters after `?`. */
  type ViewProps = { params: Record<string, string>; query: Record<string, string> };
}
