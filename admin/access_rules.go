package admin

// AccessRules holds the settings that decide which clients a cluster admits, keyed by name:
//
//	auth             tokens (the default), anyone, or the keys of JSON Web Tokens: PEM text, or the URL of a key set
//	auth-issuer      the claim iss that a token must have
//	auth-audience    the names of which a token's claim aud must have one; without any, a token must lack that claim
//	auth-user-claim  the claim that names the user; by default sub
//	web-origins      the origins from which browsers may connect, such as https://app.example.com, https://*.example.com or *
//	trusted-proxies  the addresses or networks whose header X-Forwarded-For is believed
//
// A value has 1 byte to 16 KiB, and commas separate the elements of a list. The value none restores the default, except
// for auth. A change applies to each client when it next connects or attaches.
type AccessRules map[string]string
