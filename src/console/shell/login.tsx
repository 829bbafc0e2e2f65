// The login form, for a password or an OIDC access token.

import { useMutation } from "@tanstack/preact-query";
import { useLayoutEffect, useState } from "preact/hooks";
import { requestCredentials, setCredentials } from "../api/credentials.ts";
import { queryClient } from "../api/queries.ts";
import { rawRequest } from "../api/request.ts";
import { Field, type Fields, fieldsOf } from "../ui/forms.tsx";
import { Failure } from "../ui/layout.tsx";
import { Brand } from "./sidebar.tsx";

function authorizationOf(field: Fields): string {
  const pair = new TextEncoder().encode(`${field("user")}:${field("password")}`);
  const token = field("token").replace(/^\s*Bearer\s|\s/gi, "");
  return token ? `Bearer ${token}` : `Basic ${btoa(String.fromCharCode(...pair))}`;
}

async function logIn(authorization: string): Promise<void> {
  await rawRequest("GET /v1/whoami", {}, { headers: { authorization } });
  setCredentials(authorization);
  // The cache may hold what the previous principal was allowed to see.
  await queryClient.resetQueries();
}

export function Login() {
  const [usesToken, setUsesToken] = useState(false);
  const login = useMutation({ mutationFn: logIn });
  useLayoutEffect(() => {
    // Resending rejected credentials would count toward the limit on failed logins.
    setCredentials(null);
    return requestCredentials(login.mutate);
  }, []);
  return (
    <main class="login">
      <Brand />
      <form
        class="card stack"
        onSubmit={(event) => {
          event.preventDefault();
          login.mutate(authorizationOf(fieldsOf(event.currentTarget)));
        }}
      >
        <div>
          <h1>Log in</h1>
          <p class="muted">Use your credentials for {location.host}.</p>
        </div>
        {usesToken ? (
          <Field label="Access token">
            <textarea name="token" required rows={5} />
          </Field>
        ) : (
          <>
            <Field label="Username">
              <input name="user" autocomplete="username" required autofocus />
            </Field>
            <Field label="Password">
              <input name="password" type="password" autocomplete="current-password" required />
            </Field>
          </>
        )}
        <Failure error={login.error} />
        <button type="submit" class="primary" disabled={login.isPending}>
          Log in
        </button>
        <button type="button" onClick={() => setUsesToken(!usesToken)}>
          {usesToken ? "Use a password" : "Use an access token"}
        </button>
      </form>
    </main>
  );
}
