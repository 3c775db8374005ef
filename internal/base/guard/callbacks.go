package guard

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/tls"
	"io"
	"log/slog"
	"reflect"
	"slices"
)

// Func wraps a callback that a library runs on its own goroutines. If f crashes, the wrapper returns zero values, and the
// cause if the last result is an error. f may be nil, but not variadic. Each call takes a goroutine, so keep it off hot paths.
func Func[F any](log *slog.Logger, in string, f F) F {
	wrap(Hook{Name: in, Log: log}, reflect.ValueOf(&f).Elem())
	return f
}

// Fields applies Func to each exported function in a library's options, including those that a later version adds.
func Fields[Struct any](log *slog.Logger, in string, options *Struct) {
	for field, value := range reflect.ValueOf(options).Elem().Fields() {
		if field.IsExported() && value.Kind() == reflect.Func && !field.Type.IsVariadic() {
			wrap(Hook{Name: in + "." + field.Name, Log: log}, value)
		}
	}
}

func wrap(hook Hook, variable reflect.Value) {
	if variable.IsNil() {
		return
	}

	f := reflect.ValueOf(variable.Interface()) // a copy, because the variable changes
	variable.Set(reflect.MakeFunc(f.Type(), func(args []reflect.Value) []reflect.Value {
		results, err := Go(hook, func() ([]reflect.Value, error) { return f.Call(args), nil }).Result()
		if err != nil {
			return failedResults(f.Type(), err)
		}
		return results
	}))
}

func failedResults(signature reflect.Type, err error) []reflect.Value {
	var results []reflect.Value
	for result := range signature.Outs() {
		value := reflect.Zero(result)
		if result == reflect.TypeFor[error]() {
			value = reflect.ValueOf(err)
		}
		results = append(results, value)
	}
	return results
}

// TLS guards the callbacks of a client's configuration, which may be nil. It modifies cfg, so pass a clone of the application's.
// A crash during verification fails the handshake.
func TLS(log *slog.Logger, cfg *tls.Config) {
	if cfg == nil {
		return
	}

	cfg.Certificates = slices.Clone(cfg.Certificates)
	for i := range cfg.Certificates {
		cfg.Certificates[i] = Certificate(log, cfg.Certificates[i])
	}

	if get := cfg.GetClientCertificate; get != nil {
		cfg.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			certificate, err := get(request)
			if err != nil {
				return nil, err
			}
			return new(Certificate(log, *certificate)), nil
		}
	}
	Fields(log, "TLS", cfg)

	//nolint:staticcheck // the field is deprecated, but crypto/tls still calls it
	if cfg.Rand != nil {
		cfg.Rand = readerFunc(Func(log, "TLS.Rand", cfg.Rand.Read))
	}
	if cfg.KeyLogWriter != nil {
		cfg.KeyLogWriter = writerFunc(Func(log, "TLS.KeyLogWriter", cfg.KeyLogWriter.Write))
	}
	if cfg.ClientSessionCache != nil {
		cfg.ClientSessionCache = sessionCache{next: cfg.ClientSessionCache, log: log}
	}
}

// Certificate guards a private key that the application implements, such as one in a hardware module.
func Certificate(log *slog.Logger, certificate tls.Certificate) tls.Certificate {
	switch key := certificate.PrivateKey.(type) {
	case *rsa.PrivateKey, *ecdsa.PrivateKey, ed25519.PrivateKey:
	case crypto.Signer:
		certificate.PrivateKey = signer{next: key, log: log}
	}
	return certificate
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

type sessionCache struct {
	next tls.ClientSessionCache
	log  *slog.Logger
}

func (c sessionCache) Get(key string) (*tls.ClientSessionState, bool) {
	return Func(c.log, "TLS.ClientSessionCache", c.next.Get)(key)
}

func (c sessionCache) Put(key string, session *tls.ClientSessionState) {
	Func(c.log, "TLS.ClientSessionCache", c.next.Put)(key, session)
}

type signer struct {
	next crypto.Signer
	log  *slog.Logger
}

func (s signer) Public() crypto.PublicKey { return Func(s.log, "TLS.PrivateKey", s.next.Public)() }

func (s signer) Sign(random io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	return Func(s.log, "TLS.PrivateKey", s.next.Sign)(random, digest, opts)
}

func (s signer) SignMessage(random io.Reader, message []byte, opts crypto.SignerOpts) ([]byte, error) {
	return Func(s.log, "TLS.PrivateKey", crypto.SignMessage)(s.next, random, message, opts)
}
