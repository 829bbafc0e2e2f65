package io.pyralog;

import java.lang.reflect.AnnotatedElement;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Gives a {@link Pyralog} to each test method or constructor that has such a parameter, and points
 * Spring at it. {@link PyralogTest} adds options. The cluster ends with the JVM.
 */
public final class PyralogExtension
    implements BeforeAllCallback, BeforeEachCallback, AfterAllCallback, ParameterResolver {
  /** Set while a class runs, for an application that the test starts without Spring's test context. */
  private static final List<String> SYSTEM_PROPERTIES =
      List.of("spring.kafka.bootstrap-servers", "spring.kafka.properties.schema.registry.url");

  @Override
  public void beforeAll(ExtensionContext context) {
    Pyralog cluster = clusterOf(context);
    cluster.setUp();
    var values = cluster.properties("spring", "");
    for (String name : SYSTEM_PROPERTIES)
      storeOf(context).put(name, System.setProperty(name, (String) values.get(name)));
  }

  @Override
  public void beforeEach(ExtensionContext context) {
    clusterOf(context).setUp();
  }

  @Override
  public void afterAll(ExtensionContext context) {
    for (String name : SYSTEM_PROPERTIES) {
      String previous = storeOf(context).remove(name, String.class);
      if (previous == null) System.clearProperty(name);
      else System.setProperty(name, previous);
    }
  }

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
    return parameter.getParameter().getType() == Pyralog.class
        && !isAutowired(parameter.getParameter())
        && !isAutowired(parameter.getDeclaringExecutable());
  }

  @Override
  public Pyralog resolveParameter(ParameterContext parameter, ExtensionContext context) {
    return clusterOf(context);
  }

  /** JUnit fails if both Spring and this extension offer a parameter. */
  private static boolean isAutowired(AnnotatedElement element) {
    return Arrays.stream(element.getAnnotations())
        .anyMatch(each -> each.annotationType().getSimpleName().equals("Autowired"));
  }

  private static ExtensionContext.Store storeOf(ExtensionContext context) {
    return context.getStore(ExtensionContext.Namespace.create(PyralogExtension.class));
  }

  private static Pyralog clusterOf(ExtensionContext context) {
    return SharedClusters.get(argsOf(context).orElse(List.of()));
  }

  private static Optional<List<String>> argsOf(ExtensionContext context) {
    return context
        .getTestClass()
        .flatMap(SharedClusters::argsOf)
        .or(() -> context.getParent().flatMap(PyralogExtension::argsOf));
  }
}
